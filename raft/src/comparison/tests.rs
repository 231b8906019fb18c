//! What follows from each combination of digests.

use super::*;

/// Judges a comparison, and returns the verdicts as a string with one character per replica. The
/// first `voters` replicas are voters.
///
/// `outcomes` also has one character per replica. Equal letters stand for equal states, `-` for no
/// reply, and `!` for a damaged state. A capital letter marks a replica that had diverged in an
/// earlier round.
fn verdicts(voters: u64, outcomes: &str) -> String {
    let members = Configuration::of_voters((0..voters).map(PeerId));
    let examination = |letter: u8| match letter {
        b'-' => Outcome::Silent.into(),
        b'!' => Outcome::Damaged.into(),
        state => {
            let digest = Digest::of(Box::new(vec![state.to_ascii_lowercase()])).unwrap();
            Examination {
                was_diverged: state.is_ascii_uppercase(),
                ..Outcome::Digest(digest).into()
            }
        }
    };
    let examinations = (0..).map(PeerId).zip(outcomes.bytes().map(examination)).collect();
    let round = Round { id: RoundId { term: 1, number: 1 }, index: 9, is_asked: false };

    let comparison = Comparison::judge(round, &members, examinations);
    let sign = |replica: &ComparedReplica| match replica.verdict {
        Verdict::Agrees => '=',
        Verdict::Diverged => 'x',
        Verdict::Disputed => '~',
        Verdict::Unknown => '?',
    };
    let signs: String = comparison.replicas.iter().map(sign).collect();
    assert_eq!(comparison.is_sound(), signs.chars().all(|sign| sign == '='), "{outcomes}");
    signs
}

#[test]
fn only_a_majority_of_the_voters_decides_which_state_is_correct() {
    for (voters, outcomes, expected) in [
        (1, "a", "="),
        (3, "aaa", "==="),
        (3, "baa", "x=="),
        (3, "aa-", "==?"),
        (3, "a--", "???"),
        (2, "ab", "~~"),
        (3, "abc", "~~~"),
        (3, "ab-", "~~?"),
        (3, "aB-", "?x?"),
        (3, "aA-", "==?"),
        (3, "aBc", "~x~"),
        (3, "AB-", "~~?"),
        (4, "aabb", "~~~~"),
        (5, "ababa", "=x=x="),
        (5, "aab--", "~~~??"),
        (3, "ab-bb", "~~?~~"),
        (1, "abb", "=xx"),
    ] {
        assert_eq!(verdicts(voters, outcomes), expected, "{voters} voters: {outcomes}");
    }
}

#[test]
fn a_damaged_state_has_diverged_if_another_voter_can_lead() {
    for (voters, outcomes, expected) in
        [(3, "!aa", "x=="), (2, "!a", "x?"), (1, "!", "?"), (1, "!a", "??"), (3, "!!-", "???")]
    {
        assert_eq!(verdicts(voters, outcomes), expected, "{voters} voters: {outcomes}");
    }
}
