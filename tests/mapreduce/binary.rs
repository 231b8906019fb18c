//! Archives, compressed files and other binary files as the input of `oarlock mr run`.

use std::fs;
use std::process::Command;

use oarlock_processes::free_ports;

use crate::folder::{Folder, Running};

/// `echo apple | xz`.
const XZ: &[u8] =
    b"\xfd\x37\x7a\x58\x5a\x00\x00\x04\xe6\xd6\xb4\x46\x02\x00\x21\x01\x0c\x00\x00\x00\x8f\x98\
    \x41\x9c\x01\x00\x05\x61\x70\x70\x6c\x65\x0a\x00\x00\x00\x2c\x3a\x91\x7a\xdc\xf9\xa4\xd7\
    \x00\x01\x1e\x06\xc1\x2f\xa4\x1d\x1f\xb6\xf3\x7d\x01\x00\x00\x00\x00\x04\x59\x5a";

/// Runs `script` in `folder`, and returns its output.
#[track_caller]
fn shell(folder: &Folder, script: &str) -> String {
    let mut command = Command::new("/bin/sh");
    let output = command.args(["-c", script]).current_dir(folder.path()).output().expect("a shell");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn write_bytes(folder: &Folder, name: &str, bytes: &[u8]) {
    fs::write(folder.path().join(name), bytes).expect("there is room");
}

#[test]
fn a_map_command_gets_an_archive_whole_with_one_warning() {
    let folder = Folder::new();
    // The archive is larger than the input of one map task. It also contains line feeds, at which
    // it would be split if it were treated as text.
    folder.write("words", &format!("{}\n", "x".repeat(999)).repeat(1500));
    shell(&folder, "tar cf in.tar words && gzip -c in.tar > in.tgz");

    for name in ["in.tar", "in.tgz"] {
        let (output, said) =
            folder.output_and_remarks(&["run", "--map", "tar xOf - | wc -l", name]);
        assert_eq!(output.trim(), "1500");
        assert!(said.starts_with(&format!("oarlock: {name}: it is a tar archive;")), "{said}");
        assert_eq!(said.lines().count(), 1, "{said}");
    }
}

#[test]
fn a_warning_says_how_a_binary_file_reaches_its_command_changed() {
    let folder = Folder::new();
    write_bytes(&folder, "marked", b"\xef\xbb\xbf\x02\0\x03\n\xff\0\x04\n\x05");
    shell(&folder, "tar czf packed.tgz marked");

    let job = ["run", "--map", "cksum", "--reducers", "0", "marked", "packed.tgz"];
    let (_, said) = folder.output_and_remarks(&job);
    assert!(said.contains("in one piece, but for the first three"), "{said}");
    assert!(said.contains("decompressed unless you give --no-decompress"), "{said}");
}

#[test]
fn binary_files_are_neither_cut_nor_joined() {
    let folder = Folder::new();
    write_bytes(&folder, "image", b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\n\xff");
    write_bytes(&folder, "numbers", b"\x02\0\x03\n\xff\0\x04\n\x05");
    write_bytes(&folder, "utf16", b"a\0b\0\n\0c\0\n\0");
    write_bytes(&folder, "xz", &[XZ, b"\n\n"].concat());
    let names = ["image", "numbers", "utf16", "xz"];
    let sums: String = names.map(|name| shell(&folder, &format!("cksum < {name}"))).concat();

    let job = ["run", "--map", "cksum", "--reducers", "0", "--no-decompress"];
    for split in ["auto", "lines", "header"] {
        for task_bytes in ["1", "1000"] {
            let options = ["--split", split, "--task-bytes", task_bytes];
            let (output, said) = folder.output_and_remarks(&[&job[..], &options, &names].concat());
            assert_eq!(output, sums, "{options:?}");
            for warning in ["image: it is a PNG", "numbers, utf16: it is binary"] {
                assert!(said.contains(warning), "{said}");
            }
            assert_eq!(said.lines().count(), 2, "{said}");
        }
    }
}

#[test]
fn compressed_files_are_decompressed_unless_a_flag_says_otherwise() {
    let folder = Folder::new();
    write_bytes(&folder, "in.xz", XZ);
    assert_eq!(folder.output(&["run", "--map", "cat", "in.xz"]), "apple\n");

    let job = ["run", "--no-decompress", "--map"];
    let sum = shell(&folder, "cksum < in.xz");
    assert_eq!(folder.output(&[&job[..], &["cksum", "in.xz"]].concat()), sum);

    let mut piped = folder.command(&[&job[..], &["cksum", "-"]].concat());
    let piped = piped.stdin(fs::File::open(folder.path().join("in.xz")).unwrap()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&piped.stdout), sum);

    shell(&folder, "echo pear | gzip > in.gz");
    let (output, said) = folder.output_and_remarks(&[&job[..], &["gzip -dc", "in.gz"]].concat());
    assert_eq!([output, said], ["pear\n", ""]);
}

#[test]
fn a_remote_worker_honours_no_decompress() {
    let folder = Folder::new();
    write_bytes(&folder, "in.xz", XZ);
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);

    let elsewhere = Folder::new();
    let worker = ["worker", "--join", &address, "--folder", ".", "--allow-commands"];
    let _worker = Running::start(&mut elsewhere.command(&worker));

    let job = ["run", "--map", "cksum", "in.xz", "--no-decompress", "--workers", "0"];
    let output = folder.output(&[&job[..], &["--listen", &address]].concat());
    assert_eq!(output, shell(&folder, "cksum < in.xz"));
}

#[test]
fn a_failed_job_starts_over_if_decompression_is_turned_off() {
    let folder = Folder::new();
    write_bytes(&folder, "in.xz", XZ);
    let job = ["run", "--map", "cksum", "in.xz", "--output", "out"];

    let failed = folder.run(&[&job[..], &["--reduce", "false"]].concat());
    assert!(String::from_utf8_lossy(&failed.stderr).contains("(1 of 1) are kept"), "{failed:?}");

    folder.output(&[&job[..], &["--no-decompress"]].concat());
    assert_eq!(folder.parts("out"), shell(&folder, "cksum < in.xz"));
}
