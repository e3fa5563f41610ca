//! Inputs that leave the store after the client has given them and before their job holds them.

use std::io::{BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use filch_api::paths::SocketAddress;
use filch_api::routes;

use crate::harness::Cluster;

/// Listens on `socket` and passes requests on to `node`, but the first `lost` that store something to `elsewhere`.
fn relay(socket: &Path, node: PathBuf, elsewhere: PathBuf, mut lost: usize) {
    let listener = crate::scripted::listen(socket);
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut line = String::new();
            let _ = BufReader::with_capacity(1, &mut client).read_line(&mut line);
            let is_lost =
                lost > 0 && [routes::BLOBS, routes::FILES].iter().any(|route| line.contains(route));
            lost -= usize::from(is_lost);
            let to = SocketAddress::of(if is_lost { &elsewhere } else { &node }).unwrap();
            let mut server = UnixStream::connect(to).unwrap();
            // The next request must come here again.
            write!(server, "{line}connection: close\r\n").unwrap();
            pass(client.try_clone().unwrap(), server.try_clone().unwrap());
            pass(server, client);
        }
    });
}

fn pass(mut from: UnixStream, mut to: UnixStream) {
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}

#[test]
fn a_command_gives_its_inputs_once_more_if_the_node_has_lost_one() {
    let (c, other) = (Cluster::start(1), Cluster::start(1));
    let node = &c.nodes[0];
    let through = |name: &str, lost: usize, line: &str| {
        relay(&c.path(name), node.socket.clone(), other.nodes[0].socket.clone(), lost);
        node.shell(line).env("FILCH_SOCKET", c.path(name)).run()
    };
    let submit = "filch wait -qk $(filch submit -q echo ::: a b)";
    assert_eq!(through("submit", 1, submit).ok().text(), "a\nb\n");
    assert_eq!(through("map", 1, "filch map -qk echo ::: c d").ok().text(), "c\nd\n");
    assert_eq!(through("run", 1, "seq 2 > in; filch run cat in").ok().text(), "1\n2\n");
    assert_eq!(through("stdin", 1, "seq 3 | filch run cat").ok().text(), "1\n2\n3\n");
    assert_eq!(through("pipe", 1, "seq 4 | filch map --pipe tail -1").ok().text(), "4\n");
    through("always", 9, "filch map echo ::: e f").expect(4).tells(&["an input is gone"]);
    assert_eq!(node.jobs().unwrap().len(), 5);
    through("data", 1, "seq 5 > set; filch data put set").ok();
    c.down();
    other.down();
}

#[test]
fn pieces_are_given_again_if_a_job_with_the_same_bytes_takes_them_along() {
    let c = Cluster::start(1);
    let node = &c.nodes[0];
    // The last file keeps the pieces of the first one waiting. It is opened after they are read.
    let line = |first: &str, lines: u32| {
        format!(
            "seq {lines} > in; rm -f last; mkfifo last
            filch submit -q --pipe --block 300k -a {first} -a last 'wc -l' > id &
            exec 3> last;
            filch cancel --delete $(filch submit -q --pipe --block 300k -a in true) >&2
            seq 100 >&3; exec 3>&-; wait $! && filch wait $(cat id) | awk '{{ s += $1 }} END {{ print s }}'"
        )
    };
    for (first, lines) in [("in", 1000), ("in", 100_000), ("<(cat in)", 90_000)] {
        assert_eq!(node.bash(&line(first, lines)).run().ok().text(), format!("{}\n", lines + 100));
    }
    c.down();
}

#[test]
fn kept_pieces_hold_few_files_open() {
    let c = Cluster::start(1);
    let line = "seq 110000 > f; ulimit -n 128
        filch wait $(filch submit -q --pipe --block 300k $(printf -- '-a f %.0s' $(seq 130)) 'wc -l') | awk '{ s += $1 } END { print s }'";
    assert_eq!(c.nodes[0].bash(line).run().ok().text(), "14300000\n");
    c.down();
}
