//! The figures that the course has published. For each test, they are the running time and the
//! counters of the course's own solution in 2022. The course's pages also suggest time limits.

use super::output::Work;

/// One of our tests, with the figures of the course's original.
pub(crate) struct CourseTest {
    /// Our test's name, without its modules.
    pub(crate) name: &'static str,
    pub(crate) sample: Sample,
}

/// Figures of a solution that is not ours.
#[derive(Clone, Copy)]
pub(crate) enum Sample {
    /// The course's solution, as its pages show it.
    Course { seconds: f64, rpcs: u64, work: Option<Work> },
    /// The mean time of 50 runs of a student's solution. It is used for a test that is missing from
    /// the course's sample output.
    Student { seconds: f64 },
}

impl Sample {
    pub(crate) fn seconds(self) -> f64 {
        match self {
            Self::Course { seconds, .. } | Self::Student { seconds } => seconds,
        }
    }
}

/// The course's figures for the test `name`, if there are any. `name` has no module path.
pub(crate) fn test(name: &str) -> Option<&'static CourseTest> {
    TESTS.iter().find(|test| test.name == name)
}

/// The course's figures for one part, or for several together.
#[derive(Clone, Copy)]
pub(crate) struct CourseParts {
    pub(crate) name: &'static str,
    /// The parts that the figures cover.
    pub(crate) parts: &'static [&'static str],
    /// The real time of the course's sample run.
    pub(crate) seconds: f64,
    /// A text for the report: the time limit that the course suggests for a good solution, and
    /// remarks on the course's sample output.
    pub(crate) guidance: &'static str,
}

/// The part of this name, such as `2C`, if the course has figures of it.
pub(crate) fn part(name: &str) -> Option<&'static CourseParts> {
    PARTS.iter().find(|part| part.name == name)
}

/// The figures that cover several parts together.
pub(crate) fn labs() -> impl Iterator<Item = &'static CourseParts> {
    PARTS.iter().filter(|parts| parts.parts.len() > 1)
}

const fn parts(
    name: &'static str,
    parts: &'static [&'static str],
    seconds: f64,
    guidance: &'static str,
) -> CourseParts {
    CourseParts { name, parts, seconds, guidance }
}

static PARTS: [CourseParts; 11] = [
    parts("2A", &["2A"], 16.3, ""),
    parts("2B", &["2B"], 35.6, "1 min real and 5 s CPU (a sample: 4.0 s CPU)"),
    parts("2C", &["2C"], 123.6, ""),
    parts("2D", &["2D"], 293.5, ""),
    parts("2A to 2D", &["2A", "2B", "2C", "2D"], 469.0, "6 min real and 1 min CPU"),
    parts("3A", &["3A"], 290.2, ""),
    parts("3B", &["3B"], 161.5, ""),
    parts("3A and 3B", &["3A", "3B"], 451.7, "400 s real and 700 s CPU"),
    parts("5A", &["5A"], 243.1, ""),
    parts("5B", &["5B"], 35.8, ""),
    parts("5C", &["5C"], 250.2, ""),
];

const fn raft(name: &'static str, seconds: f64, [rpcs, bytes, commits]: [u64; 3]) -> CourseTest {
    let work = Some(Work::Raft { bytes, commits });
    CourseTest { name, sample: Sample::Course { seconds, rpcs, work } }
}

const fn kv(name: &'static str, seconds: f64, [rpcs, ops]: [u64; 2]) -> CourseTest {
    let work = Some(Work::KeyValue { ops });
    CourseTest { name, sample: Sample::Course { seconds, rpcs, work } }
}

/// The speed tests do not count calls.
const fn speed(name: &'static str, seconds: f64, rpcs: u64) -> CourseTest {
    CourseTest { name, sample: Sample::Course { seconds, rpcs, work: None } }
}

const fn student(name: &'static str, seconds: f64) -> CourseTest {
    CourseTest { name, sample: Sample::Student { seconds } }
}

/// The samples of 3A and 3B were taken with Go's race detector on.
#[rustfmt::skip]
static TESTS: [CourseTest; 51] = [
    raft("initial_election_2a", 3.5, [58, 16_840, 0]),
    raft("re_election_2a", 5.4, [118, 25_269, 0]),
    raft("many_elections_2a", 7.3, [624, 138_014, 0]),
    raft("basic_agree_2b", 0.9, [16, 4_572, 3]),
    raft("rpc_bytes_2b", 1.7, [48, 114_536, 11]),
    student("follower_failure_2b", 5.2),
    student("leader_failure_2b", 5.8),
    raft("fail_agree_2b", 3.6, [78, 22_131, 7]),
    raft("fail_no_agree_2b", 3.8, [172, 40_935, 3]),
    raft("concurrent_starts_2b", 1.1, [24, 7_379, 6]),
    raft("rejoin_2b", 5.1, [152, 37_021, 4]),
    raft("backup_2b", 17.2, [2_080, 1_587_388, 102]),
    raft("count_2b", 2.2, [60, 20_119, 12]),
    raft("persist1_2c", 5.0, [86, 22_849, 6]),
    raft("persist2_2c", 17.6, [952, 218_854, 16]),
    raft("persist3_2c", 2.0, [34, 8_937, 4]),
    raft("figure_8_2c", 31.2, [580, 130_675, 32]),
    raft("unreliable_agree_2c", 1.7, [1_044, 366_392, 246]),
    raft("figure_8_unreliable_2c", 33.6, [10_700, 33_695_245, 308]),
    raft("reliable_churn_2c", 16.1, [8_864, 44_771_259, 1_544]),
    raft("unreliable_churn_2c", 16.5, [4_220, 6_414_632, 906]),
    raft("snapshot_basic_2d", 11.6, [176, 61_716, 192]),
    raft("snapshot_install_2d", 64.2, [878, 320_610, 336]),
    raft("snapshot_install_unreliable_2d", 81.1, [1_059, 375_850, 341]),
    raft("snapshot_install_crash_2d", 53.5, [601, 256_638, 339]),
    raft("snapshot_install_un_crash_2d", 63.5, [687, 288_294, 336]),
    raft("snapshot_all_crash_2d", 19.5, [268, 81_352, 58]),
    student("snapshot_init_2d", 3.6),
    kv("basic_3a", 15.5, [4_576, 903]),
    speed("speed_3a", 15.7, 3_022),
    kv("concurrent_3a", 15.9, [5_884, 1_160]),
    kv("unreliable_3a", 19.2, [3_083, 441]),
    kv("unreliable_one_key_3a", 2.5, [218, 52]),
    kv("one_partition_3a", 1.7 + 1.0 + 1.2, [275, 8]),
    kv("many_partitions_one_client_3a", 23.8, [4_501, 765]),
    kv("many_partitions_many_clients_3a", 23.5, [5_692, 974]),
    kv("persist_one_client_3a", 22.2, [4_721, 908]),
    kv("persist_concurrent_3a", 22.5, [5_490, 1_033]),
    kv("persist_concurrent_unreliable_3a", 26.5, [3_532, 474]),
    kv("persist_partition_3a", 29.7, [6_122, 1_060]),
    kv("persist_partition_unreliable_3a", 32.9, [2_967, 317]),
    kv("persist_partition_unreliable_linearizable_3a", 35.0, [8_249, 746]),
    kv("snapshot_rpc_3b", 4.0, [289, 63]),
    kv("snapshot_size_3b", 2.6, [2_418, 800]),
    speed("speed_3b", 3.2, 3_025),
    kv("snapshot_recover_3b", 21.9, [29_266, 5_820]),
    kv("snapshot_recover_many_clients_3b", 21.5, [33_115, 6_420]),
    kv("snapshot_unreliable_3b", 17.4, [3_233, 482]),
    kv("snapshot_unreliable_recover_3b", 22.7, [3_337, 471]),
    kv("snapshot_unreliable_recover_concurrent_partition_3b", 30.4, [2_725, 274]),
    kv("snapshot_unreliable_recover_concurrent_partition_linearizable_3b", 37.7, [8_378, 681]),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn course_figures_are_found_by_our_test_name() {
        let test = test("figure_8_2c").unwrap();
        assert!((test.sample.seconds() - 31.2).abs() < 1e-9);
        assert!(super::test("TestFigure82C").is_none());
    }

    #[test]
    fn a_part_is_found_by_its_name() {
        assert!((part("2C").unwrap().seconds - 123.6).abs() < 1e-9);
        assert!(part("4A").is_none(), "two editions share the name");
        assert!(labs().all(|lab| lab.parts.len() > 1 && lab.name.contains(lab.parts[0])));
    }
}
