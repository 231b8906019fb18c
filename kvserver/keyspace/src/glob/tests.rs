//! The pattern language of `KEYS`.

use super::*;

#[track_caller]
fn check(pattern: &str, yes: &[&str], no: &[&str]) {
    for text in yes {
        let takes = Pattern::new(pattern.as_bytes()).matches(text.as_bytes());
        assert!(takes, "{pattern} takes {text}");
    }
    for text in no {
        let takes = Pattern::new(pattern.as_bytes()).matches(text.as_bytes());
        assert!(!takes, "{pattern} refuses {text}");
    }
}

#[test]
fn patterns_match_as_in_redis() {
    check("", &[""], &["a"]);
    check("*", &["", "a", "abc"], &[]);
    check("a*c", &["ac", "abc", "abcbc"], &["a", "abcd", "bac"]);
    check("*a*b*", &["ab", "xaxbx", "aab"], &["ba", "a", ""]);
    check("h?llo", &["hello", "hxllo"], &["hllo", "heello"]);
    check("h[ae]llo", &["hello", "hallo"], &["hillo", "hllo"]);
    check("h[^e]llo", &["hallo"], &["hello", "hllo"]);
    check("h[a-c]llo", &["hbllo"], &["hdllo"]);
    check("h[c-a]llo", &["hbllo"], &["hdllo"]);
    check(r"a\*b", &["a*b"], &["axb", r"a\*b"]);
    check(r"[\]]", &["]"], &["\\"]);
    check("[ab", &["a", "b"], &["c", "[ab"]);
    check("a[", &[], &["a", "ab"]);
    check("user:*:name", &["user:1:name"], &["user:1:names"]);
    check(r"a\", &[r"a\"], &["a"]);
    check("a-[x-", &["a-x", "a--"], &["a-y"]);
}

#[test]
fn many_stars_do_not_take_exponential_time() {
    let pattern = "a*".repeat(40) + "b";
    assert!(!Pattern::new(pattern.as_bytes()).matches("a".repeat(4000).as_bytes()));
}
