//! What a task may change with `--collect`, and what stays.

use super::transcript;
use crate::harness::{Cluster, NodeOptions};

#[test]
fn modules_that_python_compiles_are_no_results() {
    let c = Cluster::start(1);
    let node = &c.nodes[0];
    if node.shell("command -v python3").run().code() != 0 {
        return crate::harness::skip("modules_that_python_compiles", "python3 is missing");
    }
    let line = r#"touch m.py; echo 'import m, sys; open(sys.argv[1], "w")' > s.py
        filch map --collect -i m.py python3 s.py {}.o ::: a b && ls"#;
    assert_eq!(node.shell(line).run().ok().text(), "a.o\nb.o\nm.py\ns.py\n");
    c.down();
}

#[test]
fn a_job_changes_no_file_that_it_did_not_get() {
    let c = Cluster::of(&[NodeOptions { slots: Some(1), ..NodeOptions::default() }]);
    transcript(
        &c.nodes[0],
        &[
            // An input from elsewhere only has the name of a file here.
            (
                "mkdir far; echo far > far/a; echo mine > a; filch run --collect -i far/a=a 'gzip {in}'; cat a far/a; rm a.gz",
                "mine\nfar\n",
            ),
            (
                "filch run --collect -i far/a=a 'echo more >> {in}'; echo $?; cat a a.filch-*",
                "125\nmine\nfar\nmore\n",
            ),
            // To know what a file has is not to have got it.
            (
                r#"echo known > lic; printf 'f=li; case $1 in 1) echo known > ${f}c;; 2) touch e; ln -s e ${f}c;; esac' > t.sh
                filch map -j1 --collect sh t.sh ::: 1 2; echo $?; cat lic"#,
                "4\nknown\n",
            ),
            // Outputs of --results do not go through a link that a task has made.
            (
                r#"printf 'if [ $1 = z ]; then mkdir res; ln -s ../a res/y.log; fi; echo evil' > t.sh
                filch run -q --collect sh t.sh z > /dev/null; filch map --results 'res/{}.log' sh t.sh ::: y || cat a"#,
                "mine\n",
            ),
            // What would not come back is not removed.
            (
                "filch run --collect 'n=.hid; mv a $n' 2>&1 | grep -c 'only if -o names it'; cat a",
                "1\nmine\n",
            ),
            ("filch run --collect 'n=.hid; mv a $n; echo >> $n' || cat a", "mine\n"),
            // Who appends gets what is there, also by an absolute path.
            ("echo 1 > log; filch run --collect 'mkdir -p new; echo 2 >> log'; cat log", "1\n2\n"),
            (r#"filch run --collect -i "$(pwd -P)/log" 'sed -i 1d {in}'; cat log"#, "2\n"),
            // In another directory are other files.
            (
                "mkdir to; echo other > to/a; filch map --collect --output-dir to gzip ::: a; cat a to/a",
                "mine\nother\n",
            ),
            // So are those of a directory that takes the place of the old one.
            (
                r#"mkdir d e2; echo 1 > d/f; echo 2 > e2/f; wait="until test -e '$PWD'/moved; do sleep 0.1; done"
                job=$(filch submit -q --collect "$wait; gzip {}" ::: d/f); mv d d1; mv e2 d; touch moved; filch wait $job; echo $?; cat d/f"#,
                "4\n2\n",
            ),
            // A retry has the old input, so an edit since then is newer.
            (
                r#"echo old > paper; job=$(filch submit -q --collect "test -e '$PWD'/go && gzip {}" ::: paper); filch wait -q $job
                echo edit >> paper; touch go; filch retry $job; echo $?; cat paper"#,
                "4\nold\nedit\n",
            ),
        ],
    );
    c.down();
}

#[test]
fn collect_treats_a_hidden_directory_that_went_along_like_any_other() {
    let c = Cluster::start(1);
    transcript(
        &c.nodes[0],
        &[
            (
                "mkdir .old; echo 1 > a; filch run --collect 'mv a .old/'; ls . .old | grep -c '^a'; cat .old/a",
                "1\n1\n",
            ),
            (
                "mkdir -p p/.git/o; echo 2 > p/.git/o/a; filch run --collect -i p 'cd p/.git; mkdir new; mv o/a new/b'; find p -type f",
                "p/.git/new/b\n",
            ),
            // New ones stay on the node, also in a directory that went along. So nothing is removed.
            (
                "echo 3 > p/c; filch run --collect -i p 'cd p; mkdir .new; mv c .new'; cat p/c; ls -A p",
                "3\n.git\nc\n",
            ),
            // Of a hidden directory, only the file went along.
            (
                "filch run --collect -i .old/a 'n=.ol; cd ${n}d; mkdir d; mv a d' || cat .old/a",
                "1\n",
            ),
        ],
    );
    c.down();
}

#[test]
fn collect_replaces_only_what_the_task_got() {
    let c = Cluster::start(1);
    let both = |input: &str, file: &str| {
        format!(
            r#"rm -f go-* {file}*; echo 0 > {file}; echo 1 > a; echo 2 > b
            add() {{ filch submit -q --collect -i {input} -i $1 --no-files "until test -e '$PWD'/go-$1; do sleep 0.05; done; cat $1 >> {file}; rm $1"; }}
            first=$(add a); second=$(add b); touch go-a; filch wait $first; touch go-b; filch wait $second; echo $?; cat {file} b"#
        )
    };
    transcript(
        &c.nodes[0],
        &[
            // What is behind a link is not removed, which is said.
            (
                "mkdir real; touch real/x; ln -s real inbox; filch run --collect 'mv inbox/x done'; echo $?; ls real",
                "125\nx\n",
            ),
            // The second job has not seen what the first one added.
            (&both("all", "all"), "4\n0\n1\n2\n"),
            (&format!("mkdir d; {}", both("d", "d/all")), "4\n0\n1\n2\n"),
            // A file that neither of them got is that of the later one.
            (
                r#"rm go-*; make() { filch submit -q --collect -i d --no-files "until test -e '$PWD'/go-$1; do sleep 0.05; done; echo $1 > d/new"; }
                first=$(make a); second=$(make b); touch go-a; filch wait $first; touch go-b; filch wait $second; cat d/new*"#,
                "b\n",
            ),
            // A retry replaces what the failed task has left.
            (
                r#"job=$(filch submit -q --collect -i d --no-files "echo half | tee d/r >> d/new; test -e '$PWD'/well && echo whole | tee d/r >> d/new")
                filch wait $job; touch well; filch retry $job; echo $?; cat d/r* d/new*"#,
                "0\nwhole\nb\nhalf\nwhole\n",
            ),
            // Another directory has taken the place of the one that went along.
            (
                r#"mkdir p q; echo old | tee p/f > p/g; echo mine | tee q/f > q/g; wait="until test -e '$PWD'/swapped; do sleep 0.05; done"
                job=$(filch submit -q --collect -i p --no-files "$wait; gzip p/f; echo more >> p/g"); mv p p0; mv q p; touch swapped
                filch wait $job; echo $?; cat p/f p/g"#,
                "4\nmine\nmine\n",
            ),
            // To replace one name of a file changes the time of the others.
            (
                r#"mkdir h; echo 1 > h/a; ln h/a h/b; ln h/a h/c; filch run -q --collect -i h 'echo 2 | tee h/a > h/b; rm -f h/c'; echo $?; cat h/*"#,
                "0\n2\n2\n",
            ),
            // The only copy would stay on the node.
            (
                "echo only > z; for end in true false; do filch run --collect \"mv z .z.orig; : > z; $end\"; done; cat z",
                "only\n",
            ),
            // One after the other, each gets what is there.
            (
                "for n in 3 4; do filch run --collect \"echo $n >> all\"; done; cat all",
                "0\n1\n3\n4\n",
            ),
            (
                r#"mkdir v1 v2; echo old > v1/f; echo mine > v2/f; wait="until test -e '$PWD'/moved; do sleep 0.05; done"
                job=$(filch submit -q --collect "$wait; echo more >> {}" ::: v1/f); mv v1 v0; mv v2 v1; touch moved; filch wait $job; echo $?; cat v1/f"#,
                "4\nmine\n",
            ),
            (
                "ln -s all link; filch run --collect 'echo 5 >> link' 2>&1 | grep -c 'is a symbolic link'; readlink link",
                "1\nall\n",
            ),
            (
                "mkdir e; ln -s ../all e/l; filch run --collect -i e 'cd e; echo 6 >> l' || readlink e/l",
                "../all\n",
            ),
        ],
    );
    c.down();
}

#[test]
fn an_input_that_is_moved_to_where_nothing_comes_back_stays() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let moves = [
        ("mkdir -p ../archive; mv $1 ../archive", Some("outside of the task's directory")),
        ("mv $1 .hidden", Some("is hidden")),
        ("rm $1; mkfifo $1", Some("`a.csv` is neither a file nor a directory")),
        ("gzip $1; mkdir .done; mv $1.gz .done", Some("`.done/a.csv.gz`, which is hidden")),
        ("mv $1 .hidden; sed -i s/o/0/ .hidden", Some("is hidden")),
        ("gzip -c $1 > ../packed; rm $1", Some("`../packed`, which is outside")),
        ("test ! -e ../packed && mkdir .cache && touch .cache/x && rm $1", None),
        ("mv $1 $TMPDIR", None),
        ("mv $1 $TMPDIR; exit 1", Some("exit")),
        ("mkdir ../../s3; mv $1 ../../s3", Some("`../../s3")),
        ("rm -r ../../s3; mkdir -p ../../done/a; mv $1 ../../done/a", Some("`../../done")),
        ("mv $1 ../../done/a/again", Some("`../../done")),
    ];
    for (script, why) in moves {
        std::fs::write(n.work().join("a.csv"), "only copy").unwrap();
        std::fs::write(n.work().join("s.sh"), script).unwrap();
        let done = n.filch(["map", "--collect", "sh", "s.sh", ":::", "a.csv"]).run();
        assert_eq!(n.work().join("a.csv").exists(), why.is_some(), "{done:?}");
        done.expect(why.is_some().into()).tells(why.as_slice());
    }
    c.down();
}

#[test]
fn other_nodes_take_what_an_honest_one_has_made_of_links() {
    let c = Cluster::start(1);
    let n = &c.nodes[0];
    let hidden = "filch run -q --collect 'mkdir -p run/.hydra; touch run/.hydra/c run/r; ln -s $PWD/run latest'; find latest -type f";
    let above = "mkdir w; echo T > t; cd w; filch run -q --collect 'test -f ../t; ln -s t ../last'; cat ../last";
    transcript(n, &[(hidden, "latest/r\n"), (above, "T\n")]);
    c.down();
}

#[test]
fn a_job_from_elsewhere_gains_nothing_by_knowing_a_file() {
    let c = Cluster::start(2);
    let (theirs, mine) = (&c.nodes[0], &c.nodes[1]);
    let (go, files) = (theirs.work().join("go"), "echo mine | tee a > b");
    let submit = |what: &str| {
        let line =
            format!("{files}; job=$(filch submit -q {what}); filch wait $job 2> said; printf $job");
        theirs.shell(&line).run().ok().text()
    };
    let failed = submit(&format!("--collect 'test -e {} && echo evil >> a && rm b'", go.display()));
    let same = submit("--no-files -o a 'echo mine > a'");
    let other = submit("--no-files -o a 'echo evil > a'");
    std::fs::write(go, "").unwrap();
    let retry = format!(
        "{files}; filch wait $(filch retry -q --detach {failed}) 2> said; echo $?; cat a b"
    );
    let fetch = format!("(filch fetch {same}; filch fetch {other}) > said 2>&1; echo $?; cat a");
    transcript(mine, &[(&retry, "4\nmine\nmine\n"), (&fetch, "4\nmine\n")]);
    c.down();
}

#[test]
fn a_failed_task_brings_back_what_can_travel() {
    let c = Cluster::start(1);
    let line = "filch run -q --collect 'echo why > log; mkdir env; ln -s /bin/sh env/sh; ln -s loop env; mkfifo p; touch ../x; exit 3'; echo $?; cat log; ls env";
    let moved = "echo mine > in; filch run -q --collect 'ln -s $TMPDIR t; mv in t/; ln -s t/in in; exit 1'; cat in";
    let aside = r#"rm -rf .filch-failed; for to in ../orig '$(mktemp)' .in; do
        filch run -q --collect "mv in $to; gzip .in; echo new > in; exit 1"; cat in; done; find .filch-failed -name in | xargs cat"#;
    let together = r#"rm -r .filch-failed; mkdir d; echo old > d/db
        filch run -q --collect -i d 'echo half >> d/db; echo undo > d/journal; ln -s db d/link; exit 1' 2>&1 | grep -c 'are in .filch-failed/'
        cat d/* .filch-failed/*/d/*; filch run -q -i . 'ls -A | grep failed | wc -l'"#;
    let others = "for does in 'chmod 0 in' 'mkfifo p; ln -sf p in' 'cp -p in t; echo your > in; touch -r t in'; do
        filch run -q --collect -i in \"$does; exit 1\"; cat in; done; find in -perm 0
        mkdir sub; cd sub; filch run -q --collect 'echo up >> ../in; exit 1'; cat ../in .filch-failed/*/in";
    let long = "filch run -q --collect 'echo long > log; n=$(printf %0200d 0); for i in $(seq 30); do mkdir $n; cd -P $n; done; exit 1'
        cat log; rm -rf 0*";
    let lines = [
        (line, "3\nwhy\n"),
        (moved, "mine\n"),
        (aside, "mine\nmine\nmine\nnew\nnew\nnew\n"),
        (together, "1\nold\nold\nhalf\nundo\nold\nhalf\n0\n"),
        (others, "mine\nmine\nmine\nmine\nmine\nup\n"),
        (long, "long\n"),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn an_input_does_not_change_while_its_backup_stays_away() {
    let c = Cluster::start(1);
    let line =
        "echo old >a; for first in 'cp a .a.bak' 'mkdir .bak; cp a .bak' 'echo 123 >.history'; do
        filch run --collect \"$first; sed -i s/old/new/ a\" && echo well; cat a; done";
    transcript(
        &c.nodes[0],
        &[
            (line, "old\nold\nwell\nnew\n"),
            ("filch run --collect 'sed -i s/new/end/ a; cp a .a' && cat a", "end\n"),
        ],
    );
    c.down();
}

#[test]
fn a_write_protected_file_stays_unless_the_task_got_it_or_protects_its_own() {
    let c = Cluster::start(1);
    let lines = [
        (
            "echo raw >a; chmod 444 a; for how in --collect -oa; do filch run $how 'echo x >a'; echo $?; done; cat a a.filch-*",
            "125\n125\nraw\nx\n",
        ),
        ("filch run -o a 'echo y >a; chmod 444 a' && cat a", "y\n"),
        ("filch run --collect 'chmod u+w a; echo z >>a' && cat a", "y\nz\n"),
        ("chmod 444 a; filch run -i a -o a 'chmod u+w a; echo in >a' && cat a", "in\n"),
        ("chmod 444 a; filch run -i . -o a 'echo out >a'; cat a", "in\n"),
        ("for text in in out; do filch run -o a \"echo $text >a\"; done; cat a", "in\n"),
        ("mkdir d; cp a d; filch run -o d 'mkdir d; touch d/b; ln -s b d/a'; cat d/a", "in\n"),
        ("filch run -i d -o d 'rm -f d/a; echo d >d/a' && cat d/a", "d\n"),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn collect_names_a_link_that_becomes_a_second_file() {
    let c = Cluster::start(1);
    let line = "mkdir d e f; touch a d/b f/c; ln -s $PWD/f/c f/whole; ln -s a best; ln -s b d/in; ln -s ../d/b e/out
        for words in 'ls a best' 'ls d e' 'ls best d' 'ls a e' '-i . ls a best d e' 'ls f'; do
            echo $(filch run --collect $words 2>&1 | grep -o '`.*` is a link'); done";
    transcript(
        &c.nodes[0],
        &[(
            line,
            "`best` is a link\n`e/out` is a link\n\n\n`./f/whole` is a link\n`f/whole` is a link\n",
        )],
    );
    c.down();
}

#[test]
fn collect_changes_no_input_whose_new_place_cannot_be_written() {
    let c = Cluster::start(1);
    let lines = [
        ("mkdir big; ln -s big store; echo real >a", ""),
        ("filch run --collect 'mv a store/ && ln -s store/a a'; echo $?; cat a", "125\nreal\n"),
        (
            "touch big/all; filch run --collect 'cat a >>store/all && : >a'; rm big/all; cat a",
            "real\n",
        ),
        ("echo same >big/a; filch run --collect 'cp a store/a && : >a'; rm big/a; cat a", "real\n"),
        (
            "echo x >x; echo y >y; filch map --collect 'cat {} >>all && : >{}' ::: x y 2>&1 | grep 'try again'; sort all x y",
            "x\ny\n",
        ),
        (
            "for new in '' same longer; do filch run --collect \"cp a store/ && echo $new >a\"; echo $? $(cat a); done",
            "125 real\n125 real\n125 real\n",
        ),
        (
            "filch run --collect 'mv a big/ && ln -s big/a a' && readlink a && cat a",
            "big/a\nreal\n",
        ),
        (
            "filch run --collect 'gzip big/a; ln -sf big/a.gz a' && ls big && zcat <a",
            "a.gz\nreal\n",
        ),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn collect_keeps_a_file_whose_duplicate_is_a_link_to_it() {
    let c = Cluster::start(1);
    let lines = [
        ("mkdir d e; echo real >d/a; ln -s d/a best; ln -s d now; ln -s $PWD/d/a e/whole", ""),
        (
            "for line in 'cmp best d/a && rm d/a' 'cmp now/a d/a && rm d/a' 'ls e; rm -r d' 'ls best; ln -sf ../best d/a'; do
                filch run --collect \"$line\" 2>&1 | grep -o '`[a-z/.]*` leads to it'; done; cat d/a",
            "`best` leads to it\n`now/a` leads to it\n`e/whole` leads to it\n`../best` leads to it\nreal\n",
        ),
        ("ln -s d/a l; ln -s l m; filch run --collect 'cmp d/a m && rm d/a l'; rm m; cat d/a", "real\n"),
        ("filch run --collect 'cmp best d/a && rm best' && ls", "d\ne\nnow\n"),
        ("filch run --collect rm -r d e && ls", "now\n"),
    ];
    transcript(&c.nodes[0], &lines);
    c.down();
}

#[test]
fn new_hidden_places_of_an_input_directory_stay_behind_and_take_nothing_with_them() {
    let c = Cluster::start(1);
    let run = |line: &str, then: &str| format!("filch run -q --collect {line} && {then}");
    let index = "-i . --data ref 'cp $FILCH_DATA/ref/g $FILCH_DATA/ref/index'";
    transcript(
        &c.nodes[0],
        &[
            ("mkdir -p p/.git ../ref; echo 1 | tee a p/.git/HEAD ../table > ../ref/g", ""),
            (&run("-i . 'mkdir .s; cp a .s/1f; ln -sf .s/1f a'", "cat a"), "1\n"),
            (&run("'cd p; mkdir .w; echo 2 > .w/o; ln -s .w/o r'", "cat p/r"), "2\n"),
            (&run("'cd p; echo 3 > .o; ln -s .o l'", "readlink p/l"), ".o\n"),
            (&run("'ls . ../table > list; echo > .coverage'", "rm list"), ""),
            (&run("-i . 'ln -s $PWD/p latest'", "cat latest/r"), "2\n"),
            (&run("-i ../table=t 'ln -s {in} copy'", "cat copy; rm copy"), "1\n"),
            ("filch data put ../ref > /dev/null", ""),
            (&run(index, "ls -A"), "a\nlatest\np\n"),
        ],
    );
    c.down();
}

#[test]
fn a_link_by_way_of_what_stays_behind_comes_back_as_a_copy() {
    let c = Cluster::start(1);
    let hidden = "mkdir .s; cp p/a .s/1; ln -s $PWD/.s p/.l; ln -sf .l/1 p/a";
    let latest = "mkdir r; echo 2 > r/m.pt; ln -s r latest; ln -s latest/m.pt best.pt";
    let fails = "mkdir .s; echo 3 > .s/r; ln -s .s/r l; false";
    transcript(
        &c.nodes[0],
        &[
            (
                &format!("mkdir p; echo 1 > p/a; filch run --collect -i . '{hidden}'; cat p/a"),
                "1\n",
            ),
            (&format!("filch run -o '**/*.pt' '{latest}'; cat best.pt"), "2\n"),
            (&format!("filch run --collect -i . -o .s '{fails}'; cat l"), "3\n"),
        ],
    );
    c.down();
}

/// A directory is closed only to others than root.
#[test]
fn neither_a_closed_directory_nor_named_data_hide_what_became_of_an_input() {
    let c = Cluster::start(1);
    let run = |line: &str| format!("filch run --collect -i . --data g '{line}'; ls p; cat p/*");
    transcript(
        &c.nodes[0],
        &[
            ("mkdir p; echo 1 | tee g > p/a; filch data put g > /dev/null", ""),
            (&run("echo half > p/a; chmod 644 p; false"), "a\n1\n"),
            (&run("mv p/a .bak; echo new > p/a; chmod 644 p"), "a\n1\n"),
            (&run("mv -f p/a $FILCH_DATA/g"), "a\n1\n"),
            (&run("mv p/a p/b; chmod 644 p"), "b\n1\n"),
        ],
    );
    c.down();
}

/// Found with a modified member, but an honest task could do it, too.
#[test]
fn a_hidden_directory_gets_no_files_that_are_meant_for_another_one() {
    let c = Cluster::start(1);
    let prepare = "for d in far/src src other; do mkdir -p $d/.git; echo $d > $d/.git/HEAD; done
        echo 'cd $1; echo x > .git/hook' > t.sh";
    transcript(
        &c.nodes[0],
        &[
            (prepare, ""),
            (
                "filch run --collect -i far/src=src sh t.sh {in} 2> said; echo $?; ls src/.git; grep -c 'another `src/.git`' said; ! grep -e --force said",
                "125\nHEAD\n1\n",
            ),
            ("filch run --collect -i far/src=src 'rm {in}/.git/HEAD' && cat src/.git/HEAD", "src\n"),
            ("(cd src; filch run --collect -i . --output-dir ../other rm .git/HEAD) && cat other/.git/HEAD", "other\n"),
            (
                "cd src; job=$(filch submit -q --collect -i . --output-dir ../other 'touch .git/hook new')
                filch wait $job; echo $?; ls ../other ../other/.git; cd ../far/src; filch fetch $job >&2; ls .git",
                "4\n../other:\nnew\n\n../other/.git:\nHEAD\nHEAD\n",
            ),
            // What jobs have made is nobody's repository.
            (
                "for n in 1 2; do filch run --collect -i far/src=new \"cd {in}; touch .git/$n; ln -s $n .git/l$n\" || exit; done; ls new/.git",
                "1\n2\nl1\nl2\n",
            ),
            ("filch run --collect -i src sh t.sh src && ls src/.git", "HEAD\nhook\n"),
        ],
    );
    c.down();
}

#[test]
fn a_task_replaces_no_file_that_has_come_into_its_input_and_no_hidden_one_by_a_directory() {
    let c = Cluster::start(1);
    transcript(
        &c.nodes[0],
        &[
            (
                "mkdir src older; echo 1 > src/a; echo mine > older/f; go=$PWD/go
                job=$(filch submit -q --collect -i src \"until test -e $go; do sleep 0.1; done; cd src; mkdir k; cp a k/f\")
                mv older src/k; touch go; filch wait $job; echo $?; cat src/k/f src/k/f.filch-*",
                "4\nmine\n1\n",
            ),
            ("echo 1 > .rc; filch run --collect -i .rc 'rm .rc; mkdir .rc; touch .rc/x'; echo $?; cat .rc", "1\n1\n"),
            (
                "touch src/.l; filch run --collect -i src 'cd src; rm .l; mkdir .l; touch .l/x; exit 3'; echo $?; ls .filch-failed/*/src/.l",
                "3\nx\n",
            ),
        ],
    );
    c.down();
}

#[test]
fn a_file_stays_that_has_come_where_the_task_had_a_link_or_a_directory() {
    let c = Cluster::start(1);
    let line = "mkdir -p d/x other; touch d/a; ln -s a d/l; ln -s a d/m; echo mine | tee other/l other/m > other/x; go=$PWD/go
        job=$(filch submit -q --collect -i d \"until test -e $go; do sleep 0.1; done; $CHANGE\")
        mv d old; mv other d; touch go; filch wait $job; echo $?; cat d/l d/m d/x; rm -r d old go";
    for change in ["rm d/l", "ln -sf x d/m", "rmdir d/x"] {
        let done = c.nodes[0].shell(line).env("CHANGE", change).run();
        assert_eq!(done.text(), "4\nmine\nmine\nmine\n", "{change}: {done:?}");
    }
    c.down();
}

#[test]
fn a_link_stays_that_another_job_has_changed() {
    let c = Cluster::of(&[NodeOptions { slots: Some(2), ..NodeOptions::default() }]);
    let both = r#"mkdir d; touch d/a d/b d/c; ln -s ./a d/l
        set_to() { filch submit -q --collect -i d "until test -e $PWD/go-$1; do sleep 0.1; done; ln -sf $1 d/l"; }
        first=$(set_to b); second=$(set_to c)
        touch go-b; filch wait $first; echo $?; touch go-c; filch wait $second; echo $?; readlink d/l"#;
    transcript(&c.nodes[0], &[(both, "0\n4\nb\n")]);
    c.down();
}

/// Only the stored copy of a directory tells which contents its files had for the task.
#[test]
fn changes_of_another_job_stay_when_the_stored_input_directory_is_damaged() {
    let slots = |n| NodeOptions { slots: Some(n), ..NodeOptions::default() };
    let alone = (vec![slots(2)], "cannot be compared", "0\n1\n0\n");
    let with_copy = (vec![slots(0), slots(2)], "has changed here", "0\n1\n0\n2\n");
    for (nodes, said, files) in [alone, with_copy] {
        let c = Cluster::of(&nodes);
        let n = &c.nodes[0];
        let submit = "mkdir d; head -c 3M /dev/urandom > d/big; echo 0 | tee d/log > d/other
            filch submit -q --collect -i d/log \"until test -e $PWD/begun; do sleep 0.1; done; echo 1 >> d/log\"
            filch submit -q --collect -i d \"touch $PWD/begun; until test -e $PWD/go; do sleep 0.1; done; cd d; echo 2 | tee -a log other\"";
        let jobs = n.shell(submit).run().ok().text();
        let (first, second) = jobs.trim().split_once('\n').unwrap();
        n.filch(["wait", first]).run().ok();
        super::damage(n);
        n.shell(&format!("touch go; filch wait {second}")).run().expect(4).tells(&[said]);
        assert_eq!(n.shell("cat d/log d/other").run().text(), files);
        c.down();
    }
}

#[test]
fn a_large_input_stays_where_the_task_has_moved_its_directory() {
    let c = Cluster::of(&[NodeOptions { slots: Some(1), ..NodeOptions::default() }]);
    let line = "mkdir d archive; head -c 2M /dev/urandom > d/big
        echo \"mv d $PWD/archive && ln -s $PWD/archive/d d\" > move.sh
        filch run -i d/big sh move.sh; filch run true; ls archive/d";
    transcript(&c.nodes[0], &[(line, "big\n")]);
    c.down();
}

/// A second delivery would remove the files that are there again, as they are the same as those that the job took.
#[test]
fn a_job_that_has_ended_is_not_delivered_again_after_a_crash() {
    let mut c = Cluster::of(&[NodeOptions { slots: Some(1), ..NodeOptions::default() }]);
    let n = &mut c.nodes[0];
    // The second task ends right after the files of the first one have come.
    let line = "touch a b
        filch map --collect -i {} \"test {} = a || until test -e $PWD/a.old; do sleep 0.01; done; mv {} {}.old\" ::: a b
        mv b.old b";
    n.shell(line).run().ok();
    n.kill();
    n.restart();
    let job = n.jobs().unwrap()[0].job.to_string();
    n.filch(["wait", &job]).run().ok();
    assert_eq!(n.shell("ls").run().text(), "a.old\nb\n");
    c.down();
}

#[test]
fn a_file_that_is_opened_to_read_and_write_goes_along() {
    let c = Cluster::start(1);
    let line = "echo abc > f; filch run --collect 'printf X 1<> f'; cat f";
    transcript(&c.nodes[0], &[(line, "Xbc\n")]);
    c.down();
}

#[test]
fn one_name_of_a_file_is_removed_though_the_task_has_touched_another() {
    let c = Cluster::start(1);
    transcript(
        &c.nodes[0],
        &[("echo 1 > a; ln a b; filch run --collect 'touch a; rm b'; ls", "a\n")],
    );
    c.down();
}
