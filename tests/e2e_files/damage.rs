//! Stored files that are damaged or lost.

use super::{damage, transcript};
use crate::harness;
use crate::harness::cluster::job_id;
use crate::harness::{Cluster, LONG, NodeOptions, check, tree, until};

#[test]
fn a_damaged_copy_is_made_again_from_the_file() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let file = n.work().join("big");
    std::fs::write(&file, harness::noise(1, 3_000_000)).unwrap();
    let run = || n.filch(["run", "-i", "big", "--", "cksum", "big"]).run().ok().text();
    let first = run();
    damage(n);
    assert_eq!(run(), first);
    c.down();
}

#[test]
fn a_file_between_steps_that_every_disk_has_lost_fails_the_tasks_that_need_it() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let go = n.work().join("go");
    let steps = format!(
        r#"[step.make]
        values = ["3000000", "100000"]
        run = "head -c {{}} /dev/urandom > {{}}.bin"
        output = "{{}}.bin"
        [step.gate]
        after = "make"
        run = "until [ -e {} ]; do sleep 0.1; done"
        [step.each]
        over = "make"
        after = "gate"
        run = "wc -c < {{in}}"
        [step.all]
        needs = "make"
        after = "gate"
        run = "cat *.bin | wc -c"
        "#,
        go.display()
    );
    std::fs::write(n.work().join("steps.toml"), steps).unwrap();
    let job = job_id(&n.filch(["submit", "steps.toml"]).run().ok());
    until("the files are made", LONG, || {
        let said = n.filch(["show", &job, "--json"]).run().text();
        check(said.contains(r#""final":2"#), said)
    });
    damage(n);
    std::fs::write(go, "").unwrap();
    let said = n.shell(&format!("filch wait {job} 2>&1; echo exit $?")).run().ok().text();
    let what = ["100000\n", "input `3000000.bin`", "damaged on every node", "exit 1\n"];
    assert!(what.iter().all(|what| said.contains(what)), "{said}");
    c.down();
}

#[test]
fn output_that_every_disk_has_lost_is_no_mistake_of_the_user() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let job = job_id(&n.filch(["submit", "head -c 3000000 /dev/urandom"]).run().ok());
    n.shell(&format!("filch wait {job} > /dev/null")).run().ok();
    damage(n);
    transcript(n, &[(&format!("filch wait {job} > /dev/null; echo $?"), "4\n")]);
    c.down();
}

#[test]
fn a_stored_file_of_another_user_is_named_and_stays_until_it_is_sent_again() {
    if !harness::root("a_stored_file_of_another_user_is_named_and_stays_until_it_is_sent_again") {
        return;
    }
    let c = Cluster::of(&[NodeOptions::ordinary()]);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("big"), harness::noise(1, 3_000_000)).unwrap();
    let job = job_id(&n.filch(["submit", "-i", "big", "cat big big"]).run().ok());
    n.shell(&format!("filch wait {job} > /dev/null")).run().ok();
    let give_to = |user| {
        let stored = n.data().join("blobs/files");
        let chown = format!("find '{}' -type f -exec chown {user} {{}} +", stored.display());
        n.shell(&chown).run().ok()
    };
    give_to("1");
    // Root would read the file itself.
    let plain = n.options.wrap.join(" ".as_ref());
    for task in ["", "0"] {
        let logs = format!("{} {} logs {job} {task} > /dev/null", plain.display(), harness::FILCH);
        n.shell(&logs).run().expect(4).tells(&["Permission denied"]);
    }
    transcript(n, &[("filch run -i big 'wc -c < big'", "3000000\n")]);
    give_to("0");
    transcript(n, &[(&format!("filch logs {job} | wc -c"), "6000000\n")]);
    c.down();
}

#[test]
fn an_input_that_no_node_has_is_named_and_can_be_given_again() {
    let config = "[timing]\nlonely_pin = \"1s\"\n".to_owned();
    let one = NodeOptions { slots: Some(1), config, ..NodeOptions::default() };
    let mut c = Cluster::of(&[one, NodeOptions { slots: Some(0), ..NodeOptions::default() }]);
    // It has the other copy, and is away all the time.
    let mut other = c.nodes.pop().unwrap();
    let n = &c.nodes[0];
    let (file, away) = (n.work().join("big"), n.work().join("away"));
    std::fs::write(&file, harness::noise(1, 3_000_000)).unwrap();
    let submit = |line: &str| job_id(&n.shell(&format!("filch submit {line}")).run().ok());
    let first = submit("sleep 1000");
    let jobs = ["-i big 'cksum < big'", "-i {} 'cksum < {}' ::: big"].map(submit);
    other.kill();
    damage(n);
    std::fs::rename(&file, &away).unwrap();
    n.filch(["cancel", &first]).run().ok();
    for restarted in [false, true] {
        let n = &mut c.nodes[0];
        if restarted {
            n.kill();
            n.restart();
        }
        for job in &jobs {
            until("the input is named", LONG, || {
                let said = n.filch(["explain", job]).run().text();
                let what = ["for an input that no node has", "has input `big`: wait for n1, give"];
                check(what.iter().all(|what| said.contains(what)), said)
            });
            n.filch(["wait", "--timeout", "1s", job]).run().expect(124).tells(&["has input `big`"]);
            let listed = n.jobs().unwrap().iter().any(|j| j.job.to_string() == *job);
            assert!(listed, "it is there, though it cannot run");
        }
    }
    let n = &c.nodes[0];
    std::fs::rename(&away, &file).unwrap();
    n.filch(["run", "-i", "big", "true"]).run().ok();
    let sum = n.shell("cksum < big").run().ok().text();
    for job in &jobs {
        assert_eq!(n.filch(["wait", job]).run().ok().text(), sum);
    }
    c.down();
}

#[test]
fn a_keeper_that_never_got_an_output_does_not_wait_for_it_when_all_copies_are_damaged() {
    let mut c = Cluster::start(3);
    let go = c.path("go");
    let task = format!(
        "until [ -e {} ]; do sleep 0.1; done; head -c 3000000 /dev/urandom > big",
        go.display()
    );
    let first = c.nodes[0].name.clone();
    let job = job_id(&c.filch(["submit", "--on", &first, "-o", "big", &task]).run().ok());
    c.nodes[2].kill();
    std::fs::write(go, "").unwrap();
    c.filch(["wait", &job]).run().ok();
    until("two nodes have it", LONG, || {
        check(!tree(&c.nodes[1].data().join("blobs/files")).is_empty(), "no")
    });
    c.nodes[..2].iter().for_each(damage);
    c.nodes[2].restart();
    let late = &c.nodes[2];
    late.filch(["fetch", &job]).run().tells(&["is damaged on every node", &first]);
    late.filch(["wait", &job]).run().ok();
    late.filch(["cancel", &job]).run().tells(&["is damaged on every node"]);
    let next = job_id(&late.filch(["submit", "--after", &job, "--", "true"]).run().ok());
    late.filch(["wait", &next]).run().ok();
    c.down();
}

/// The values of a job and its short outputs lie side by side in one file.
#[test]
fn fetch_and_retry_get_all_that_is_damaged_from_another_node() {
    let mut c = Cluster::start(2);
    let submit = "filch submit -o 'o/{}' 'seq {} 20000 > o/{}; test {} != 3' ::: 1 2 3";
    let job = job_id(&c.nodes[0].shell(submit).run().ok());
    c.filch(["wait", &job]).run().expect(1);
    c.nodes[1].filch(["fetch", &job]).run();
    zero_short_blobs(&mut c);
    let n = &c.nodes[0];
    n.filch(["fetch", &job, "again"]).run();
    assert_eq!(n.shell("cat again/o/1 again/o/2 | wc -l").run().ok().text(), "39999\n");
    zero_short_blobs(&mut c);
    c.filch(["retry", &job]).run().tells(&["1 task again"]);
    c.down();
}

#[test]
fn all_damaged_inputs_of_a_task_are_found_by_one_attempt() {
    let idle = NodeOptions { slots: Some(0), ..NodeOptions::default() };
    let mut c = Cluster::of(&[idle.clone(), idle]);
    let submit =
        "for i in $(seq 100); do seq $i 3000 > f$i; done; filch submit -i 'f*' 'ls | wc -l'";
    let job = job_id(&c.nodes[0].shell(submit).run().ok());
    c.nodes[0].options.slots = Some(1);
    zero_short_blobs(&mut c);
    assert_eq!(c.filch(["wait", &job]).run().ok().text(), "100\n");
    c.down();
}

/// Overwrites all short blobs of the first node while that is down.
fn zero_short_blobs(c: &mut Cluster) {
    c.nodes[0].down();
    let packs = c.nodes[0].data().join("blobs/packs");
    for (name, bytes) in tree(&packs) {
        std::fs::write(packs.join(name), vec![0; bytes.len()]).unwrap();
    }
    c.nodes[0].restart();
    c.meshed();
}

#[test]
fn a_node_goes_on_when_a_cleaner_has_removed_its_empty_directories() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let clean = format!("rmdir {0}/* {0}/blobs/* 2> /dev/null", n.data().display());
    transcript(
        n,
        &[
            (&format!("{clean}; mkdir d; echo x > d/f; filch run -i d cat d/f"), "x\n"),
            (&format!("{clean}; head -c 5000000 /dev/zero | filch run wc -c"), "5000000\n"),
        ],
    );
    c.down();
}
