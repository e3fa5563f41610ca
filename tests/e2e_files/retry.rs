//! What `filch retry` sends and writes.

use super::transcript;
use crate::harness::cluster::job_id;
use crate::harness::{Cluster, LONG, check, until};

/// The page sends such a request.
#[test]
fn a_retry_without_a_directory_says_that_its_files_are_the_old_ones() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let id = job_id(&n.shell("echo 1 > notes; filch submit -i notes false").run().ok());
    n.over(&id, LONG);
    let said = crate::harness::http::post(&n.socket, &format!("/v1/jobs/{id}/retry"), "").unwrap();
    assert!(said.contains("the files that they had then"), "{said}");
}

/// A retry takes the files of tasks that succeeded from the old job.
#[test]
fn a_retry_goes_on_where_a_step_failed() {
    let c = Cluster::start(2);
    let n = &c.nodes[0];
    std::fs::write(n.work().join("fix"), "exit 1").unwrap();
    std::fs::write(
        n.work().join("steps.toml"),
        r#"
[step.make]
array = "1-3"
run = "echo {} > {out}"
output = "n/{}"

[step.copy]
over = "make"
input = "fix"
run = "test {} != 2 || . ./fix; cp {in} {out}"
output = "copy/{}"

[step.join]
needs = "copy"
run = "cat copy/* > joined"
output = "joined"
"#,
    )
    .unwrap();
    let job = n.shell("filch submit -q steps.toml").run().ok().text();
    let job = job.trim();
    n.filch(["wait", job]).run().expect(1).tells(&["task 4 (copy: 2) failed: exit 1"]);
    let failed = n.filch(["show", job, "--tasks", "failed"]).run().ok().text();
    assert!(failed.contains("STEP") && failed.contains("copy"), "{failed}");
    std::fs::write(n.work().join("fix"), "true").unwrap();
    let again = n.filch(["retry", "--failed", "--fresh", job]).run().ok();
    again.tells(&["2 tasks again", "the job file is not read again"]);
    let new = n.jobs().unwrap()[0].job.to_string();
    let rest = format!("filch fetch --all {}", &job[..10]);
    std::fs::create_dir(n.work().join("all")).unwrap();
    n.filch(["fetch", "--all", &new, "all"]).run().ok().tells(&[&rest]);
    assert_eq!(std::fs::read_to_string(n.work().join("joined")).unwrap(), "1\n2\n3\n");
    c.down();
}

#[test]
fn a_retry_starts_no_step_before_all_that_it_waits_for() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let here = n.work().display().to_string();
    let file = format!(
        "[step.build]\nrun = 'test -e {here}/ok'\n[step.test]\nrun = 'until test -e {here}/ok; do sleep 0.05; done'\n\
         [step.deploy]\nafter = ['build', 'test']\nrun = 'echo deployed'"
    );
    std::fs::write(n.work().join("job.toml"), file).unwrap();
    let job = job_id(&n.filch(["submit", "job.toml"]).run().ok());
    until("the build has failed", LONG, || {
        let retry = n.filch(["retry", &job]).run();
        check(retry.err.contains("try again when it has ended"), retry.err)
    });
    n.shell(&format!("filch cancel {job}; filch wait {job}; touch ok")).run().ok();
    let retry = n.filch(["retry", "--failed", &job]).run();
    assert_eq!(retry.tells(&["also waits for others", "runs those, too"]).text(), "");
    assert_eq!(n.filch(["retry", &job]).run().ok().text(), "deployed\n");
    c.down();
}

#[test]
fn a_retry_does_not_undo_what_another_job_has_changed() {
    let c = Cluster::start(1);
    let line = "echo start > log; export GO=$(mktemp -u)
        other=$(filch submit -q --collect \"until test -e $GO; do sleep 0.05; done; echo other >> log\")
        job=$(filch submit -q --collect \"test -e $GO && echo mine >> log\"); filch wait $job 2> said
        touch $GO; filch wait $other 2> said; filch wait $(filch retry -q --detach $job) 2> said; echo $?; rm $GO; cat log log.filch-*";
    transcript(&c.nodes[0], &[(line, "4\nstart\nother\nstart\nmine\n")]);
    c.down();
}

#[test]
fn a_retry_does_not_remove_what_another_task_has_changed() {
    let c = Cluster::start(1);
    let line = "echo start > log; GO=$(mktemp -u)
        job=$(filch submit -q --collect -i log \"case {} in 1) echo one >> log;; 2) test -e $GO && rm log;; esac\" ::: 1 2)
        filch wait $job 2> said; touch $GO; filch wait $(filch retry -q --detach $job) 2> said; echo $?; rm $GO; cat log";
    transcript(&c.nodes[0], &[(line, "4\nstart\none\n")]);
    c.down();
}

#[test]
fn a_retry_with_fresh_files_sends_no_old_results() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let first = "mkdir data; echo 1 > data/a; echo old > data/report; echo exit 1 > tool.sh
        filch run -i data -o data/report sh tool.sh";
    n.shell(first).run().expect(1);
    let job = n.jobs().unwrap()[0].job;
    let same = n.shell(&format!("filch retry {job}")).run().expect(1);
    assert!(!same.err.contains("has changed"), "{same:?}");
    let again = format!(
        "echo 2 > data/a; echo 'cat data/a >> data/report' > tool.sh; filch retry --fresh {job}; cat data/report"
    );
    assert_eq!(n.shell(&again).run().ok().text(), "2\n");
    // Nor those of earlier retries, wherever they went.
    let chain = r#"mkdir d; touch d/in; last() { filch ls --json | head -1 | cut -d'"' -f4; }
        filch map -i d --output-dir d/o -o {}.out "test -e $PWD/go{} && find d -type f | wc -l > {out}" ::: 1 2 3
        for n in 1 2 3; do touch go$n; filch retry --fresh $(last); done; cat d/o/*"#;
    assert_eq!(n.shell(chain).run().ok().text(), "1\n1\n1\n");
    c.down();
}

#[test]
fn a_retry_does_not_choose_between_the_files_of_earlier_tasks() {
    let c = Cluster::start(1);
    let line = r#"cat >j.toml <<'END'
step.a = { run = "echo A >d/x", output = "d/" }
step.b = { run = "echo B >d/x", output = "d/*" }
step.c = { needs = ["a", "b"], run = "cat d/x" }
END
        job=$(filch submit j.toml); for how in wait retry; do filch $how $job 2>&1 | grep -om1 'several earlier'; done"#;
    transcript(&c.nodes[0], &[(line, "several earlier\nseveral earlier\n")]);
    c.down();
}

#[test]
fn a_fresh_retry_sends_no_old_results_of_an_earlier_step() {
    let c = Cluster::start(1);
    let line = r#"mkdir d; echo old >d/9.part; for form in 'd/*' '{}'; do echo false >s.sh; cat >j.toml <<END
step.a = { values = ["d/1"], run = "echo new >{}.part", output = "$form.part" }
step.b = { needs = "a", input = "d", run = "sh s.sh" }
END
        job=$(filch submit j.toml); filch wait $job; echo 'cat d/*' >s.sh; echo own >d/own; filch retry --fresh $job; done"#;
    transcript(&c.nodes[0], &[(line, "new\nown\nnew\nown\n")]);
    c.down();
}

#[test]
fn a_retry_names_files_of_the_old_job_that_are_still_missing() {
    let c = Cluster::start(1);
    let (n, mended) = (&c.nodes[0], c.path("mended"));
    std::fs::create_dir_all(n.work().join("o1/sub")).unwrap();
    let task = format!("echo > o{{}}; test {{}} = 1 -o -e {}", mended.display());
    let id = job_id(&n.filch(["submit", "-o", "o{}", &task, ":::", "1", "2"]).run().ok());
    n.filch(["wait", &id]).run().expect(1);
    std::fs::remove_dir_all(n.work().join("o1")).unwrap();
    std::fs::write(mended, "").unwrap();
    n.filch(["retry", &id]).run().expect(4).tells(&["old job, 1 file could not", "filch fetch"]);
    n.filch(["fetch", &id]).run().ok();
    n.filch(["retry", &id]).run().ok();
    assert!(n.work().join("o1").is_file() && n.work().join("o2").is_file());
    c.down();
}
