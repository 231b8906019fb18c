//! Accepts filters in the course's spelling, such as `2A`, `2A|2B` or `TestBasicAgree2B`.

oarlock_lab::course_filters! {
    // A student's crate and the answers call lab 4 of 2025 lab 6.
    aliases: &[("6a", "rsm_4a::"), ("6b", "kvraft_4b::"), ("6c", "4c")],
    hint: Some("Raft's parts are 2A to 2D, as in 2022."),
}

mod tests {
    use std::process::Command;

    use oarlock_lab::course_filters::tests_in;
    use virtual_time::process::this_executable;

    /// The tests that this executable selects with `arguments`, or its error message.
    fn selected(arguments: &[&str]) -> Result<Vec<String>, String> {
        let mut command = Command::new(this_executable());
        let output = command.args(["--list", "--format=terse"]).args(arguments).output().unwrap();
        if !output.status.success() {
            return Err(String::from_utf8(output.stderr).unwrap());
        }
        let list = String::from_utf8(output.stdout).unwrap();
        Ok(list.lines().map(|line| line.trim_end_matches(": test").to_owned()).collect())
    }

    #[test]
    fn a_part_in_upper_case_selects_the_tests_of_that_part() {
        let all = tests_in(&this_executable());
        for part in ["2A", "2B", "2C", "2D", "3A", "3B", "4A", "4B", "4C", "5A", "5B", "5C"] {
            let lower = part.to_lowercase();
            let expected: Vec<_> = all.iter().filter(|it| it.contains(&lower)).cloned().collect();
            assert!(!expected.is_empty(), "{part}");
            assert_eq!(selected(&[part]).as_ref(), Ok(&expected), "{part}");
            assert_eq!(selected(&[&lower]).as_ref(), Ok(&expected), "{lower}");
            assert_eq!(selected(&["--skip", part]).unwrap().len(), all.len() - expected.len());
        }
    }

    #[test]
    fn the_parts_of_lab_6_select_the_tests_of_lab_4_of_2025() {
        for (part, here) in [("6A", "rsm_4a::"), ("6b", "kvraft_4b::"), ("6C", "4c")] {
            let expected = selected(&[here]).unwrap();
            assert!(!expected.is_empty(), "{here}");
            assert_eq!(selected(&[part]), Ok(expected), "{part}");
        }
    }

    #[test]
    fn the_name_of_a_go_test_selects_that_test() {
        let names = [
            ("TestBasicAgree2B", "raft_2b::basic_agree_2b"),
            ("RPCBytes2B", "raft_2b::rpc_bytes_2b"),
            ("TestFigure82C", "raft_2c::figure_8_2c"),
            ("^TestFigure82C$", "raft_2c::figure_8_2c"),
            ("TestInitialElection", "raft_2a::initial_election_2a"),
        ];
        for (go, ours) in names {
            assert_eq!(selected(&[go]), Ok(vec![ours.to_owned()]));
        }
    }

    #[test]
    fn a_list_of_parts_selects_the_tests_of_each_part() {
        let expected = selected(&["2a", "2b"]);
        for filter in ["2A|2B", "2A,2B", "2a|2b|"] {
            assert_eq!(selected(&[filter]), expected, "{filter}");
        }

        let message = selected(&["2A|2E"]).unwrap_err();
        assert!(message.contains("no lab test matches `2E`"), "{message}");
    }

    #[test]
    fn a_course_filter_that_selects_nothing_is_an_error() {
        for filter in ["2E", "3c", "3D", "TestNoSuchThing", "lab2"] {
            let message = selected(&[filter]).unwrap_err();
            assert!(message.contains(&format!("no lab test matches `{filter}`")), "{message}");
        }
    }

    #[test]
    fn a_filter_for_another_crate_is_not_an_error() {
        for filter in ["sorted_set", "Clerk"] {
            assert_eq!(selected(&[filter]), Ok(Vec::new()));
        }
    }
}
