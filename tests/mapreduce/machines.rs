//! Workers that join from elsewhere, with nothing but the program, and several coordinators.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use oarlock_processes::free_ports;

use crate::folder::{Folder, Running, seven_words, wait_for};

const SECRET: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

/// Starts a job that listens, and returns it with the address at which workers can join.
fn begin(folder: &Folder, args: &[&str]) -> (Running, String) {
    let job =
        ["run", "--map", "./slow.sh", "--reduce", "./reduce.sh", "in.txt", "--task-bytes", "1"];
    let mut command = folder.command(&[&job[..], args].concat());
    let mut job = Running::start(command.args(["--output", "out"]).stderr(Stdio::piped()));
    let mut lines = BufReader::new(job.0.stderr.take().expect("a pipe")).lines();
    let address =
        lines.find_map(|line| Some(line.expect("text").split_once("--join ")?.1.trim().to_owned()));
    std::thread::spawn(move || lines.for_each(|line| println!("{line:?}")));
    (job, address.expect("the job listens"))
}

/// A job's input and scripts, and its output.
fn folder() -> (Folder, String) {
    let folder = Folder::new();
    folder.write("in.txt", &seven_words(20));
    folder.script("slow.sh", "./map.sh && sleep 0.1");
    let expected =
        folder.output(&["run", "--map", "./map.sh", "--reduce", "./reduce.sh", "in.txt"]);
    (folder, expected)
}

/// The command for a worker whose folder has none of the job's files.
fn worker(elsewhere: &Folder, address: &str, args: &[&str]) -> Command {
    let mut command =
        elsewhere.command(&["worker", "--join", address, "--folder", ".", "--workers", "1"]);
    command.args(args);
    command
}

#[test]
fn workers_need_nothing_but_the_program_and_one_may_be_killed() {
    let (folder, expected) = folder();
    let (job, address) =
        begin(&folder, &["--workers", "0", "--listen", "127.0.0.1:0", "--file", "map.sh"]);
    let elsewhere = Folder::new();
    for script in ["map.sh", "reduce.sh"] {
        fs::remove_file(elsewhere.path().join(script)).unwrap();
    }
    let refused = worker(&elsewhere, &address, &[]).output().unwrap();
    let errors = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{errors}");
    assert!(errors.contains("--allow-commands"), "{errors}");

    let start = || Running::start(&mut worker(&elsewhere, &address, &["--allow-commands"]));
    let mut killed = start();
    let others = [start(), start()];
    // Each worker makes a folder of its own when it starts.
    let have_started = || {
        let own = elsewhere.names().len();
        (own >= 3).then_some(())
    };
    wait_for("three workers", have_started);
    std::thread::sleep(std::time::Duration::from_millis(400));
    killed.kill();
    job.wait_for_success();
    assert_eq!(folder.parts("out"), expected);
    others.into_iter().for_each(Running::wait_for_success);
}

#[test]
fn a_worker_without_the_secret_of_the_job_gets_nothing() {
    let (folder, expected) = folder();
    folder.write("secret", SECRET);
    let listen = [
        "--workers",
        "0",
        "--listen",
        "127.0.0.1:0",
        "--secret-file",
        "secret",
        "--file",
        "map.sh",
    ];
    let (job, address) = begin(&folder, &listen);
    let elsewhere = Folder::new();
    let other = elsewhere.write("other", &SECRET.replace('0', "1"));
    let right = elsewhere.write("right", SECRET);
    for secret in [&[][..], &["--secret-file", other.to_str().unwrap()]] {
        let args = [&["--allow-commands", "--patience", "1"], secret].concat();
        let refused = worker(&elsewhere, &address, &args).output().unwrap();
        let errors = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(4), "{errors}");
        assert!(errors.contains("secret"), "{errors}");
    }
    let args = ["--allow-commands", "--secret-file", right.to_str().unwrap()];
    let worker = Running::start(&mut worker(&elsewhere, &address, &args));
    job.wait_for_success();
    assert_eq!(folder.parts("out"), expected);
    worker.wait_for_success();
}

#[test]
fn a_job_survives_the_permanent_loss_of_one_of_three_coordinators() {
    let (first, expected) = folder();
    let folders = [first, folder().0, folder().0];
    let addresses: Vec<_> =
        free_ports(3).into_iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let mut coordinators: Vec<_> = (0..3)
        .map(|nth| {
            let (own, others) =
                (&addresses[nth], [&addresses[(nth + 1) % 3], &addresses[(nth + 2) % 3]]);
            let args =
                ["--workers", "1", "--listen", own, "--peer", others[0], "--peer", others[1]];
            begin(&folders[nth], &args).0
        })
        .collect();
    let has_done = |nth: usize| {
        let files = fs::read_dir(folders[nth].path().join(".out.job")).ok()?;
        let is_done = |name: &str| name.starts_with("mr-") && !name.contains("partial");
        let names = files.flatten().map(|file| file.file_name().to_string_lossy().into_owned());
        (names.filter(|name| is_done(name)).count() >= 8).then_some(())
    };
    wait_for("two tasks of the first", || has_done(0));
    coordinators.remove(0).kill();
    coordinators.into_iter().for_each(Running::wait_for_success);
    let outputs: Vec<_> =
        folders[1..].iter().filter(|folder| folder.path().join("out").exists()).collect();
    assert_eq!(outputs.len(), 1, "one of them has the output");
    assert_eq!(outputs[0].parts("out"), expected);
}

#[test]
fn a_worker_gets_the_scripts_of_a_pipeline_and_its_messages_reach_the_job() {
    let folder = Folder::new();
    folder.write("in.txt", "oar\n");
    folder.script("my map.sh", "echo careful >&2; cat");
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);

    let elsewhere = Folder::new();
    let _worker = Running::start(&mut worker(&elsewhere, &address, &["--allow-commands"]));
    let job = ["run", "--map", "'./my map.sh'|cat", "in.txt", "-o", "out", "--workers", "0"];
    let remarks = folder.remarks(&[&job[..], &["--listen", &address]].concat());
    assert!(remarks.contains("says: careful"), "{remarks}");
    assert_eq!(folder.parts("out"), "oar\n");
}

#[test]
fn a_worker_with_other_variables_is_noticed_and_can_be_sent_those_of_the_job() {
    // Runs a job with `TAG=job`. Returns its output and its messages.
    let run = |tag_of_worker: &str, args: &[&str]| {
        let folder = Folder::new();
        folder.write("in", "oar\n");
        folder.script("tag.sh", "echo $TAG");
        let address = format!("127.0.0.1:{}", free_ports(1)[0]);

        let mut worker = worker(&folder, &address, &["--allow-commands"]);
        let _worker = Running::start(worker.env("TAG", tag_of_worker));
        let mut job = folder.command(&["run", "in", "--workers", "0", "--listen", &address]);
        let output = job.args(args).env("TAG", "job").output().unwrap();
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
    };

    let [output, said] = run("", &["--map", "echo $TAG"]);
    assert!(output.is_empty() && said.contains("$TAG, which a worker lacks"), "{said}");
    let [output, said] = run("own", &["--map", "./tag.sh"]);
    assert!(output == "own\n" && said.contains("another value of $TAG"), "{said}");
    let [output, said] = run("own", &["--map", "./tag.sh", "--env", "TAG"]);
    assert!(output == "job\n" && !said.contains("TAG"), "{said}");
}
