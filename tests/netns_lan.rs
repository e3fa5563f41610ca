//! Tests of hosts on a LAN that can find each other only by mDNS.

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use crate::harness;
use crate::harness::netns::{Lan, hosts, possible};
use crate::harness::{Cluster, LONG, check, compress, until, write_files};

/// Starts one node per host at the same moment. Returns the time until all were
/// connected, from when the last one answered.
fn meet(n: usize, slots: u16) -> (Lan, Cluster, Duration) {
    let (lan, mut c) = hosts(n, slots);
    c.start_all();
    let ready = Instant::now();
    c.meshed();
    (lan, c, ready.elapsed())
}

/// Maximum time for a full mesh: less than the time between two questions to a quiet LAN, which would
/// find what was missed at first.
const PROMISE: Duration = Duration::from_secs(60);

#[test]
fn three_hosts_meet_and_share_a_job_over_files() {
    if !possible("three_hosts_meet_and_share_a_job_over_files", false) {
        return;
    }
    let (_lan, c, took) = meet(3, 2);
    assert!(took < PROMISE, "{took:?}");
    let n = &c.nodes[1];
    let pid = n.pid().as_raw_nonzero().get().cast_unsigned();
    assert!(
        !harness::procs::exposed(pid).is_empty(),
        "--lan opens it to others; else the check of the default is blind"
    );
    let names: Vec<String> = (0..30).map(|i| format!("in/{i:02}")).collect();
    write_files(&n.work(), names.iter().enumerate().map(|(i, name)| (name.clone(), 40_000 * i)));
    let out = compress(n, &c.all_meet(), &names);
    let took_part: BTreeSet<&str> = out.lines().collect();
    assert_eq!(took_part.len(), 3, "every host had a part in it: {out}");
    c.down();
}

#[test]
fn eight_hosts_started_together_form_a_full_mesh_every_time() {
    if !possible("eight_hosts_started_together_form_a_full_mesh_every_time", false) {
        return;
    }
    let rounds: Vec<Duration> = (0..3)
        .map(|_| {
            let (_lan, c, took) = meet(8, 1);
            c.down();
            took
        })
        .collect();
    assert!(rounds.iter().all(|took| *took < PROMISE), "{rounds:?}");
}

#[test]
fn a_host_that_comes_later_and_one_that_comes_back() {
    if !possible("a_host_that_comes_later_and_one_that_comes_back", false) {
        return;
    }
    let (_lan, mut c) = hosts(3, 1);
    for n in 0..2 {
        c.nodes[n].restart();
    }
    c.meshed();
    c.nodes[2].restart();
    c.meshed();
    c.nodes[0].kill();
    until("it is missed", LONG, || {
        let seen = c.nodes[1].sees()?;
        check(seen.len() == 1, seen)
    });
    c.nodes[0].restart();
    c.meshed();
    c.down();
}

/// The source has a slow link, too: it would take long to send the file to everybody.
#[test]
fn a_large_file_for_all_is_sent_about_once() {
    const BYTES: usize = 24_000_000;
    if !possible("a_large_file_for_all_is_sent_about_once", false) {
        return;
    }
    let (lan, c, _) = meet(5, 1);
    if let Err(why) = (0..5).try_for_each(|n| lan.slow(n, "40mbit")) {
        return harness::skip("a_large_file_for_all_is_sent_about_once", &why);
    }
    let n = &c.nodes[0];
    let bytes: Vec<u8> = (0..BYTES as u64).map(|n| ((n * n) >> 7) as u8).collect();
    std::fs::write(n.work().join("large"), bytes).unwrap();
    let before = lan.sent(0);
    let line = format!("{}; : {{}}; cksum < large", c.all_meet());
    let out = n.filch(["map", "-i", "large", &line, ":::", "1", "2", "3", "4", "5"]).run().ok();
    let text = out.text();
    let same: BTreeSet<&str> = text.lines().collect();
    assert!(same.len() == 1 && text.lines().count() == 5, "{out:?}");
    let times = (lan.sent(0) - before) as f64 / BYTES as f64;
    let logs = c.nodes.iter().map(|n| std::fs::read_to_string(&n.log).unwrap());
    // A relay gives up if little arrives for five seconds, as on a busy machine. Each time the source may have to send it once more.
    let given_up: usize = logs.map(|log| log.matches("little arrives here").count()).sum();
    assert!(times < 2.0 + given_up as f64, "the source has sent it {times:.1} times to four hosts");
}

/// Returns an answer of 4 KB that names one address 9,240 times.
fn many_answers() -> Vec<u8> {
    let record = |name: &[u8], kind: u8, data: &[u8]| {
        let len = u16::try_from(data.len()).unwrap().to_be_bytes();
        [name, &[0, kind, 0, 1, 0, 0, 9, 0], &len, data].concat()
    };
    // A byte 0xc0 leads to an earlier name: the service is at 12, and the name of its node at 39.
    let address = b"\x1ednsaddr=/dns/a/tcp/2000/p2p/11";
    [
        vec![0, 0, 0x84, 0, 0, 0, 0, 140, 0, 0, 0, 1],
        record(b"\x04_p2p\x04_udp\x05local\0", 12, b"\x01x\0"),
        record(&[0xc0, 12], 12, &[0xc0, 39]).repeat(139),
        record(&[0xc0, 39], 16, &address.repeat(66)),
    ]
    .concat()
}

/// Returns a socket that has the port of mDNS on a host for itself.
fn take_port(lan: &Lan, host: usize) -> UdpSocket {
    let space = std::fs::File::open(format!("/run/netns/{}", lan.host(host))).unwrap();
    let bind = || {
        rustix::thread::move_into_link_name_space(space.as_fd(), None).unwrap();
        UdpSocket::bind((Lan::address(host), 5353)).unwrap()
    };
    std::thread::scope(|scope| scope.spawn(bind).join().unwrap())
}

#[test]
fn a_flood_of_answers_is_cut_off_and_nodes_meet_after_it() {
    if !possible("a_flood_of_answers_is_cut_off_and_nodes_meet_after_it", false) {
        return;
    }
    let (lan, mut c) = hosts(2, 1);
    c.nodes[0].restart();
    let socket = take_port(&lan, 1);
    until("the node notices the flood", LONG, || {
        (0..10).for_each(|_| _ = socket.send_to(&many_answers(), "224.0.0.251:5353").unwrap());
        let log = std::fs::read_to_string(&c.nodes[0].log).unwrap();
        check(log.contains("floods this network"), log)
    });
    // The other node finds its port taken, and tries again.
    c.nodes[1].restart();
    until("that node says so", LONG, || {
        let log = std::fs::read_to_string(&c.nodes[1].log).unwrap();
        check(log.contains("udp port 5353"), log)
    });
    drop(socket);
    c.meshed();
    c.down();
}
