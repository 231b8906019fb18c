//! The child process of this crate's tests. It does not link the kernel, so it is simulated only by the preloaded library.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::process::{self, Command};
use std::time::{Duration, SystemTime};
use std::{env, thread};

fn main() -> io::Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let this_program = || env::current_exe().map(Command::new);

    match arguments[..] {
        ["time-in-an-hour"] => {
            thread::sleep(Duration::from_secs(3600));
            let time = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970");
            write!(io::stdout(), "{}", time.as_secs())
        }
        ["copy-input"] => {
            let mut input = Vec::new();
            io::stdin().read_to_end(&mut input)?;
            io::stdout().write_all(&input)
        }
        ["echo", address] => {
            let mut stream = TcpStream::connect(address)?;
            let mut byte = [0];
            loop {
                stream.read_exact(&mut byte)?;
                stream.write_all(&byte)?;
            }
        }
        ["race", address] => thread::scope(|scope| {
            for number in 0..4 {
                scope.spawn(move || TcpStream::connect(address)?.write_all(&[number]));
            }
            Ok(())
        }),
        ["abort"] => process::abort(),
        ["exec", address] => {
            let _stream = TcpStream::connect(address)?;
            Err(this_program()?.args(["echo", address]).exec())
        }
        ["spawn", address] => this_program()?.args(["echo", address]).status().map(drop),
        _ => panic!("unknown arguments: {arguments:?}"),
    }
}
