//! The command-line tools read a bucket.

use super::servers::{ADDRESS, Kind};
use super::site::{Site, said};
use crate::support::clocks::clock_ahead_by;

#[test]
#[ignore = "needs garage"]
fn each_tool_says_what_to_do_with_a_copy_of_a_bucket_on_a_disk() {
    let mut site = Site::start(Kind::Garage, "--backup-every 365d --no-archive");
    site.lose_all_machines();
    let path = |name: &str| site.nodes.path().join(name).display().to_string();
    for name in site.server.names("") {
        let file = site.nodes.path().join("copy").join(&name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, site.server.bucket().get(&name).unwrap()).unwrap();
    }

    for copy in [path("copy"), path(&format!("copy/{}", site.server.names("/backups/")[0]))] {
        for words in [
            &["restore", &copy, "--dir", &path("restored")][..],
            &["backup", "list", &copy],
            &["log", "verify", &copy],
            &["log", "dump", &copy],
            &["export", "--from", &copy, &path("all.rdb")],
        ] {
            let output = site.tool(words);
            let has_advice = said(&output).contains("into any bucket");
            assert!(output.status.code() == Some(1) && has_advice, "{words:?}: {output:?}");
        }
    }
}

#[test]
#[ignore = "needs minio and faketime"]
fn a_tool_with_a_wrong_clock_reads_the_bucket_and_every_tool_takes_its_address() {
    let site = Site::start(Kind::Minio, "--backup-every 365d");
    site.write_and_wait(3);
    let file = site.nodes.path().join("dump.rdb").display().to_string();
    for (line, words) in [
        (&["backup", "list", ADDRESS][..], "/backups/scheduled-"),
        (&["log", "verify", ADDRESS], "no damage"),
        (
            &["log", "dump", ADDRESS, "--find", "set 2"],
            "restore 's3://shop/site é+1' --s3-endpoint",
        ),
        (&["export", &file, "--from", ADDRESS], "keys, of one moment"),
    ] {
        let output = site.tool(line);
        assert!(output.status.success() && said(&output).contains(words), "{line:?}: {output:?}");
    }

    for seconds in [-7200, 7200] {
        let mut command =
            crate::support::processes::program().through(clock_ahead_by(seconds)).command();
        let output =
            command.args(["log", "verify", ADDRESS]).args(site.server.flags()).output().unwrap();
        assert!(output.status.success(), "{seconds}: {output:?}");
    }
    let wrong = site.tool(&["backup", "list", "s3://shop/elsewhere"]);
    assert!(said(&wrong).contains("s3://shop/elsewhere has no backup"), "{wrong:?}");
}
