//! The attribute `#[virtual_time::test]`. Rust requires a separate crate for a procedural macro.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Like `#[test]`, but the function runs in virtual time, in a process of its own.
///
/// The function must return `()`. It cannot be marked `#[should_panic]`. The test's body runs in a child process, and
/// that attribute would apply both to the child and to the parent that checks the child's result. The two inversions
/// would cancel out, so the test would pass exactly when its body does not panic.
#[proc_macro_attribute]
pub fn test(arguments: TokenStream, function: TokenStream) -> TokenStream {
    assert!(arguments.is_empty(), "#[virtual_time::test] takes no arguments");
    let mut signature: Vec<TokenTree> = function.into_iter().collect();
    let body = signature.pop().expect("a function ends with its body");
    assert!(
        !signature.iter().any(is_should_panic),
        "#[virtual_time::test] does not support #[should_panic]: use std::panic::catch_unwind in the test"
    );

    let mut closure = tokens("||");
    closure.extend([body]);
    let mut call = tokens("::virtual_time::run_test");
    call.extend([group(Delimiter::Parenthesis, closure)]);

    let mut test = tokens("#[::core::prelude::v1::test]");
    test.extend(signature);
    test.extend([group(Delimiter::Brace, call)]);
    test
}

fn is_should_panic(tree: &TokenTree) -> bool {
    let TokenTree::Group(attribute) = tree else { return false };
    attribute.stream().into_iter().next().is_some_and(|name| name.to_string() == "should_panic")
}

fn tokens(source: &str) -> TokenStream {
    source.parse().expect("the source is valid Rust")
}

fn group(delimiter: Delimiter, content: TokenStream) -> TokenTree {
    Group::new(delimiter, content).into()
}
