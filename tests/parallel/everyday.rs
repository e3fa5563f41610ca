//! Command lines that people who know GNU parallel type first, on one node and on two.

use std::path::Path;

use libtest_mimic::Trial;

use crate::harness::cmd::has_python_for;
use crate::harness::{LONG, Node, until};
use crate::{ONE, Shared, TWO, bash, new_dir, test};

/// Lines of bash, each with everything that it prints to stdout.
const LINES: &[(&str, &str)] = &[
    ("printf 'caf\\xe9' | filch --json map --dry-run echo | iconv -f utf-8 -t utf-8 | wc -l", "1\n"),
    // Files go along under their names, and what the tasks make comes back.
    ("ls *.log | filch map --collect gzip -9 {}; ls *.log*; gunzip *.gz", "a.log.gz\nb.log.gz\n"),
    ("filch map --collect 'gzip -c {} > packed/{/}.gz' ::: *.log; ls packed", "a.log.gz\nb.log.gz\n"),
    ("filch map --collect cp {} kept/ ::: *.log; ls kept", "a.log\nb.log\n"),
    ("filch map --collect 'wc -l < {} > {.}.count' ::: *.log; cat *.count", "1\n2\n"),
    ("find . -maxdepth 1 -name '*.log' -print0 | filch map -0 wc -l | sort", "1 ./a.log\n2 ./b.log\n"),
    // As if it had run here: also what is removed, closed or made, and what a failed task wrote.
    (
        "cp a.log c.txt; filch map --collect chmod 600 ::: c.txt; filch map --collect 'mkdir made; echo {/.} > {/.}.err; exit 1' ::: c.txt
        stat -c %a c.txt; cat c.err; ls -d made; filch map --collect mv {} d.txt ::: c.txt; ls ?.txt
        filch map --collect rm ::: d.txt; ls ?.txt c.err; rm -r c.err made",
        "600\nc\nmade\nd.txt\nc.err\n",
    ),
    // So does a change that leaves the length and the time of a file, and what a link in a linked directory leads to.
    (
        "echo 1 > old; echo 2 > new; filch run --collect 'cp -p new old; rm new'; cat old
        filch run --collect 'touch -r old $TMPDIR/t; sleep 0.1; echo 3 1<> old; touch -r $TMPDIR/t old'; cat old
        filch run -o out 'mkdir out run store; echo 4 > store/f; ln -s ../store/f run/f; ln -s ../run out/last'; cat out/last/f",
        "2\n3\n4\n",
    ),
    // What was here stays, too, unless it went along or the command names it.
    (
        "echo old | tee kept.txt > made.txt
        filch map --collect 'f=ke; echo new > ${f}pt.txt; echo new > made.txt; : {}' ::: 1 2> said
        echo $?; cat kept.txt made.txt kept.txt.filch-*; grep -c 'neither got nor named' said; rm kept.txt* made.txt said",
        "4\nold\nnew\nnew\n1\n",
    ),
    // What changed here in the meantime stays as it is.
    (
        "echo one > n.txt; go=$PWD/go
        filch map --collect \"until test -e $go; do sleep 0.1; done; sed -i s/one/ONE/ {}\" ::: n.txt 2> said &
        until grep -q accepted said; do sleep 0.1; done
        echo mine >> n.txt; touch go; wait $!; echo $?; cat n.txt n.txt.filch-*; grep -c 'has changed here' said
        rm go n.txt*",
        "4\none\nmine\nONE\n1\n",
    ),
    // Directories, patterns in a quoted line, and files above.
    (
        "mkdir -p logs sub; for i in 1 2; do seq 100 | sed \"s/^/host$i /\" > logs/a$i.log; done
        filch map -k 'grep -h host{} logs/*.log | wc -l' ::: 1 2; filch map -k 'cat logs/a{}* | wc -l' ::: 1 2
        filch map 'ls {}' ::: logs; filch map 'find . -name \"a{}*\"' ::: 1
        cd sub; filch map -k wc -l ::: ../logs/a1.log; echo 'echo \"$1\"; wc -l' > ../up.sh
        filch map 'bash ../up.sh {} < ../logs/a2.log' ::: x; filch map --collect 'echo {} > ../logs/new' ::: 1; cat ../logs/new",
        "100\n100\n100\n100\na1.log\na2.log\n./logs/a1.log\n100 ../logs/a1.log\nx\n100\n1\n",
    ),
    // Patterns and braces stand for what they do in bash.
    (
        r#"mkdir -p p/d/e/f; cd p; for f in d/a d/e/b d/e/f/c x1 x2 x3 s_R1 s_R2 n01 n02; do echo $f > $f.t; done
        for line in 'shopt -s globstar; cat d/**/*.t' 'cat x[^1].t' 'cat x[[:digit:]].t' 'cat x{1,2}.t' 'cat n{1..02}.{t,t}' 'cat x{3..1..2}.t d/{a..c}.t'; do
        SHELL=/bin/bash filch run "$line | wc -l"; done; SHELL=/bin/bash filch map 'cat {}_R{1,2}.t; ls' ::: s
        filch map 'ls -A; : {} ".{80,}" "x{1,2}.t"' ::: x3.t; filch run ls -AI '.{,3}' -I 'x{1,2}.t'
        filch run ': ./{x1,x2}.t s,^,./,; ls -A'"#,
        "3\n2\n3\n2\n4\n3\ns_R1\ns_R2\ns_R1.t\ns_R2.t\nx3.t\nx1.t\nx2.t\n",
    ),
    // However much a pattern matches, the working directory does not go along for it.
    (
        "mkdir p; cd p; touch .env $(seq -f %g.t 1001); filch run 'echo *.t | wc -w; ls -A | wc -l'
        touch $(seq -f %g.t 4001); filch run 'ls -A; : *.t' 2>&1 | grep -v accepted | cut -c-34
        filch run -i '*.t' true 2>&1 | grep -c 'more than 4000\\|-i [.]'; filch run -i . 'echo *.t | wc -w'",
        "1001\n1001\nfilch: the tasks do not have `*.t`\n2\n4001\n",
    ),
    // Directories on the way are no matches, and that in which a task runs is nothing that it has made.
    (
        "mkdir -p p/d; cd p; mkdir $(seq -f d/%g 1001); touch .env d/.env d/7/done
        filch run -i 'd/*/done' find -type f; filch run -i 'd/*/typo' true; echo $?; filch run ': **/done ./**/x; ls -A'
        filch map echo ::: ../x 2>&1 | grep -c 'a task made' || true",
        "./d/7/done\n2\nd\n0\n",
    ),
    // What failed tasks have not made is said, and links clash as files do.
    (
        "job=$(filch submit -q -o 'made/{}' 'test {} != 2 && echo new > {out}' ::: 1 2); filch fetch -q $job 2>&1 | grep -c '1 of 2 tasks failed'
        filch map -o links/ 'echo {} > links/t{}; ln -s t{} links/latest' ::: 1 2 2> said; echo $?; grep -c 'both made' said",
        "1\n4\n1\n",
    ),
    // With a file from above, all else holds as without.
    (
        r#"mkdir -p p/w; cd p/w; echo old > ../t; echo g > g; echo 1 > k
        filch run --collect 'mv g h; sed -i s/1/2/ k; wc -l < ../t > n'
        filch run --collect 'cat ../t > .envrc' || true; echo * .e* $(cat k)
        job=$(filch submit -q --collect 'cat ../t > m'); filch wait -q $job; rm m; filch fetch -q $job > /dev/null; cat m
        echo 'mkdir ../bin; echo x > ../bin/ls' > s.sh
        filch run --collect sh s.sh ../t 2>&1 | grep -c 'lacks `../bin/ls`'; test -e ../bin/ls || echo none
        filch run --collect gzip ../t; echo ../t*; gunzip ../t.gz
        job=$(filch submit -q 'grep new ../t'); filch wait -q $job; echo new > ../t; filch retry --fresh $job
        filch run -o n 'cat ../t | wc -l > n' 2>&1 | grep -c 'say `-i ../t`'
        filch run -i ../t 'cat {in}' 2>&1 | grep -v accepted
        filch wait $(filch submit -q 'cat ../t') 2>&1 | grep -c 'a task made' || true"#,
        "h k n .e* 2\nold\n1\nnone\n../t.gz\nnew\n1\nnew\n0\n",
    ),
    // A link counts with what it leads to; a value is text or refused; `{##}` counts all input.
    (
        r#"mkdir big e; truncate -s 2G big/f; ln -s ../big e/l; filch run ls e 2>&1 | grep -c 'too large'
        filch map '[[ {} -gt 1 ]]' ::: 'x[$(echo RAN)]'; echo $?
        filch map "$(printf 'cat <<"X"\n{}\nX')" ::: 'a b'; echo $?
        filch map 'sh -c "echo {}"' ::: 'a; b' 2>&1 | grep -c 'as code'
        (echo a; sleep 1; echo b) | filch map -k echo {#} of {##}"#,
        "1\n2\n2\n1\n1 of 2\n2 of 2\n",
    ),
    // What a script reads into itself goes along; a script stops if nothing is left of the tasks.
    (
        "mkdir lib; echo 'price=5; . lib/two.sh' > conf.sh; echo 'price=$((3 * price))' > lib/two.sh
        printf '#!/bin/sh\nsource ./conf.sh 2>/dev/null || . ./conf.sh\necho $1 $price\n' > buy.sh; chmod +x buy.sh
        filch map ./buy.sh ::: a; rm -r lib conf.sh buy.sh
        (set -e; filch map gzip -k {} ::: *.log; echo on); echo $?
        filch map -X rm -f f{}.txt ::: 1 2; echo $?; seq 3 | filch map -X echo | tr ' ' '\n' | wc -l",
        "a 15\n4\n2\n3\n",
    ),
    // Variables that a script names, and all of them.
    (
        "export REF=/data/hg38.fa; echo 'echo \"$1 <$REF>\"' > aln.sh; filch map bash aln.sh ::: s1
        filch map --env _ 'bash -c \"env | grep ^REF\"; : {}' ::: 1
        export OTHER=x; filch map --here 'env | grep -c ^OTHER; test $HOME = '$HOME' && echo {}' ::: 1",
        "s1 </data/hg38.fa>\nREF=/data/hg38.fa\n1\n1\n",
    ),
    // Tasks have a home of their own.
    (
        "export HOME=$PWD/home; mkdir -p home/d; echo secret > home/d/pat.txt
        filch map 'cat ~/d/pat.txt; : {}' ::: 1 2> said; echo $?; grep -c 'in your home' said
        filch map --env HOME 'cat ~/d/pat.txt; : {}' ::: 1; filch map -i ~/d/pat.txt=d/pat.txt 'cat ~/d/pat.txt; : {}' ::: 1",
        "2\n1\nsecret\nsecret\n",
    ),
    // A file that a task has packed and removed stays if the packed one cannot be written.
    (
        "mkdir full.gz; echo kept > full
        filch map --collect 'f=$(echo {}).gz; gzip -c {} > \"$f\" && rm {}' ::: full; echo $?; cat full; rm -r full*",
        "4\nkept\n",
    ),
    // Free slots are not what these tasks wait for.
    (
        "job=$(filch submit --delay 1h echo ::: 1 2 3); until filch explain $job | grep -o 'as --delay.*'; do sleep 0.1; done
        filch cancel $job > /dev/null",
        "as --delay leaves 1h between two\n",
    ),
    // What differs between tasks can be in options, too. A directory called like a word of the shell stays here.
    (
        "mkdir in; filch map -k -j1 --env 'GPU={%}' --env 'OF=<{}>' 'echo $GPU $OF' ::: 'a b' c
        filch run --env 'GPU={%}' printenv GPU; filch map 'for i in {}; do ls; done' ::: x; rmdir in",
        "1 <a b> a b\n1 <c> c\n1\n",
    ),
    // A program that goes along is found by `{in}`. In the words of `run`, other braces are its own.
    (
        "printf '#!/bin/sh\necho got $1\n' > s.sh; chmod +x s.sh; filch map -i s.sh -- {in} {} ::: 1
        filch map -i s.sh '{in} {}' ::: 2; filch run -i a.log -- python3 -c 'x=1; print(f\"{x}\")'",
        "got 1\ngot 2\n1\n",
    ),
    // Inputs by a pattern, and one that may be missing.
    (
        "filch map --no-files -i '*.log' -i '?none' 'ls; : {}' ::: x; filch map -i 'none*' ls ::: x; echo $?",
        "a.log\nb.log\n2\n",
    ),
    // A job is shown as it was typed, and job files have the same options.
    (
        "job=$(filch submit --umask 077 --nice 5 -o '{}.u' 'echo {} > {}.u' ::: a); filch wait $job; stat -c %a a.u
        filch show $job | grep -E '^(program|option)' | tr -s ' '
        printf '[defaults]\numask = \"077\"\n[step.b]\nrun = \"echo > {out}\"\noutput = \"b.u\"\n' > umask.toml
        filch wait $(filch submit umask.toml); stat -c %a b.u",
        "600\nprogram echo {} > {}.u\noption nice 5\noption umask 0077\n600\n",
    ),
    // A shared file system.
    ("filch map --here ./simulate {} ::: 1 2 3; cat result-*", "1\n4\n9\n"),
    (
        "filch map -k -a runs.csv --header : --colsep , -- ./train --lr {lr} --seed {seed}",
        "--lr 0.1 --seed 1\n--lr 0.01 --seed 2\n",
    ),
    ("filch map --pipe --block 1M -a huge.txt -- wc -l | awk '{ n += $1 } END { print n, NR }'", "500000 4\n"),
    (
        "filch map --joblog log.tsv --resume --results out/ --bar echo {} ::: x y; cat out/1/*/stdout
        filch map --joblog log.tsv --resume --results out/ --bar echo {} ::: x y z; wc -l < log.tsv",
        "x\ny\n4\n",
    ),
    // In order, too, a task without an end keeps nothing back once that is known.
    (
        "job=$(filch submit -q 'test {} != 1 || exec sleep 600; echo {}' ::: 0 1 2)
        until test \"$(filch logs $job | wc -l)\" = 2; do sleep 0.1; done
        filch cancel $job > /dev/null; filch logs $job; filch wait -k $job; echo $?",
        "0\n2\n0\n2\n3\n",
    ),
    // Tasks that never ran are not in the log.
    (
        "filch map -j1 --halt now,fail=1 --joblog part.tsv 'test {} != 2 && echo {}' ::: 1 2 3
        filch map --joblog part.tsv --resume echo ::: 1 2 3; ls part.tsv*",
        "1\n3\npart.tsv\n",
    ),
    // What ended after the command had gone is printed by the next one.
    (
        "task=\"test {} = 1 || until test -e '$PWD'/cut.go; do sleep 0.1; done; echo {}\"
        filch map -k --joblog cut.tsv \"$task\" ::: 1 2 3 > part &
        until test -s part; do sleep 0.1; done; kill $!; wait $!; echo $?
        touch cut.go; filch wait $(cut -d' ' -f1 cut.tsv.filch-jobs) > /dev/null
        cp cut.tsv other.tsv; cp cut.tsv.filch-jobs other.tsv.filch-jobs; cp cut.tsv.filch-jobs gone.tsv.filch-jobs
        filch map -k --joblog cut.tsv --resume \"$task\" ::: 1 2 x 4 >> part; cat part; wc -l < cut.tsv
        filch map -k --joblog other.tsv --resume echo new ::: 1 2 3
        filch map -k --joblog gone.tsv --resume \"$task\" ::: 1 2; ls *.tsv.filch-jobs",
        "143\n1\n2\n3\n4\n5\nnew 2\nnew 3\n1\n2\n",
    ),
    // Failures and missing files of a command that was killed count for the next one, and its log becomes
    // what it would have been.
    (
        "job() { filch map -k -o '?{n}.out' --joblog $1 $2 --header : 'test {n} = 1 && exit 3
            until test -e '$PWD'/ended.go; do sleep 0.1; done; test {n} != 2 && echo {n} | tee {n}.out' ::: n 1 2 3; }
        job ended.tsv & until grep -qs ^1 ended.tsv; do sleep 0.1; done; pkill -P $!; wait $!; echo $?
        mkdir 3.out; job ended.tsv --resume 2> ended.said & until grep -qs 'still runs' ended.said; do sleep 0.1; done
        touch ended.go; wait $!; echo $?; grep -c 'not written: `3.out`' ended.said
        rmdir 3.out; job ended.tsv --resume; echo $?; cat 3.out; job ended.tsv --resume; echo $?
        job whole.tsv; for log in ended whole; do cut -f1,7- $log.tsv | sort > $log.txt; done; cmp ended.txt whole.txt
        rm ended* whole* 3.out",
        "143\n3\n1\n1\n1\n3\n0\n3\n",
    ),
    // Tasks that the log lacks run anew if their script or a variable has changed.
    (
        "task=\"until test -e '$PWD'/anew.go; do sleep 0.1; done; sh anew.sh {} \\$REF\"; export REF=1
        again() { cp cut.log $1.log; cp cut.log.filch-jobs $1.log.filch-jobs; filch map -k --joblog $1.log --resume \"$task\" ::: a b 2> $1.said; }
        echo 'echo old $*' > anew.sh; rm -f said; filch map -j1 --joblog cut.log \"$task\" ::: a b 2> said & until grep -qs accepted said; do sleep 0.1; done
        kill $!; wait $!; echo 'echo new $*' > anew.sh; again script & until grep -qs 'filch cancel' script.said; do sleep 0.1; done
        touch anew.go; wait $!; filch wait $(cut -d' ' -f1 cut.log.filch-jobs) > /dev/null; echo 'echo old $*' > anew.sh; again same
        REF=2 again variable; cat script.said same.said variable.said | grep -o '.* has changed since'; rm cut* script* same* variable* anew*",
        "new a 1\nnew b 1\nold a 1\nold b 1\nold a 2\nold b 2\nfilch: `anew.sh` has changed since\nfilch: $REF has changed since\n",
    ),
    // So do those whose file was edited; results of the others are taken over, also if they removed theirs.
    (
        "packs=\"until test -e '$PWD'/gz.go; do sleep 0.1; done; gzip {}\"; echo 1 > 1.p; echo 2 > 2.p; echo 3 > 3.p
        rm -f said; filch map --joblog gz.log --collect \"$packs\" ::: 1.p 2.p 2> said & until grep -qs accepted said; do sleep 0.1; done
        kill $!; wait $!; echo mine > 2.p; touch gz.go; filch wait -q $(cut -d' ' -f1 gz.log.filch-jobs) 2> /dev/null
        filch map --joblog gz.log --resume --collect \"$packs\" ::: 1.p 2.p 2> said; echo $?; grep -c '2.p. has changed .* 1 task anew' said
        rm gz.go; rm -f said; filch map --collect \"$packs\" ::: 3.p 2> said & until grep -qs accepted said; do sleep 0.1; done
        echo mine > 3.p; touch gz.go; wait $!; echo $?; $(grep -o 'filch fetch --force [0-9a-f]*' said) > /dev/null; echo $?
        ls *.p*; zcat 2.p.gz; rm *.p.gz gz.*",
        "0\n1\n4\n0\n1.p.gz\n2.p.gz\n3.p.gz\nmine\n",
    ),
    // What the old job has written here is no change.
    (
        "own=\"until test -e '$PWD'/own.go; do sleep 0.1; done; ls many > many/{}.list; sed -i s/one/ONE/ {}; echo ran\"
        mkdir many; echo one | tee many/a 1.w > 2.w
        rm -f said; filch map --joblog own.log --collect \"$own\" ::: 1.w 2.w 2> said & until grep -qs accepted said; do sleep 0.1; done; kill $!; wait $!
        touch own.go; filch wait -q $(cut -d' ' -f1 own.log.filch-jobs) > /dev/null
        filch map --joblog own.log --resume --collect \"$own\" ::: 1.w 2.w 2> said; cat ?.w; grep -c anew said; rm -r own* many *.w",
        "ran\nran\nONE\nONE\n0\n",
    ),
    // Ctrl-C works while --resume follows the old job.
    (
        "rm -f said; filch map --joblog late.log 'sleep 1000; : {}' ::: a 2> said & until grep -qs accepted said; do sleep 0.1; done; kill $!; wait $!
        again() { rm -f said; set -m; filch map --joblog late.log --resume 'sleep 1000; : {}' ::: a 2> said & set +m; until grep -qs 'still runs' said; do sleep 0.1; done
            for press in $1; do kill -INT $!; until grep -q 'again to cancel' said; do sleep 0.1; done; done; wait $!; echo $?; }
        again 1; grep -c 'detached: job' said; again '1 2'; filch wait -q $(cut -d' ' -f1 late.log.filch-jobs); echo $?; rm late*",
        "130\n1\n130\n3\n",
    ),
    // In the background of a script, Ctrl-C is for others.
    (
        "rm -f said; filch map 'sleep 1000; : {}' ::: a 2> said & until grep -qs accepted said; do sleep 0.1; done; kill -INT $!; kill $!; wait $!
        echo $?; grep -c leaving said; $(grep -o 'filch cancel [0-9a-f]*' said) > /dev/null",
        "143\n0\n",
    ),
    // A value in the middle gives others the numbers of logged tasks.
    (
        "filch map -k --joblog mid.log echo ::: a b c; filch map --joblog mid.log --resume echo ::: a x b c 2> said
        grep -o 'task . was .*now' said; rm mid*",
        "a\nb\nc\nc\ntask 2 was `echo b` according to mid.log, and is `echo x` now\n",
    ),
    // A job of one command has no job file.
    (
        "echo 'exit 1' > fix.sh; job=$(filch submit 'sh fix.sh {}' ::: 1); filch wait -q $job 2> /dev/null; echo 'echo fixed' > fix.sh
        filch retry --fresh $job 2> said; grep -c 'job file' said; rm fix.sh",
        "fixed\n0\n",
    ),
    // Values that come later count on, whether or not those before are in the log.
    (
        "slow() { for value; do echo $value; sleep 0.5; done; }
        filch map -k --joblog slow.tsv echo ::: a b; slow a b c | filch map -k --joblog slow.tsv --resume echo
        sed -i '/^1/d; /^3/d' slow.tsv; slow a b c d | filch map -k --joblog slow.tsv --resume echo",
        "a\nb\nc\na\nc\nd\n",
    ),
    // A log that was cut off, as by a power loss.
    (
        "filch map -k --joblog cut.tsv echo ::: a b; truncate -s -3 cut.tsv
        filch map --joblog cut.tsv --resume echo ::: a b 2> said; grep -c '1 incomplete line' said; wc -l < cut.tsv",
        "a\nb\nb\n1\n3\n",
    ),
    // The log lists only what was written: to a full disk, to a reader that is slower than the client, and to
    // files that may not grow.
    (
        "filch map -k --joblog full.tsv echo ::: a b > /dev/full; echo $?; filch map -k --joblog full.tsv --resume echo ::: a b",
        "4\na\nb\n",
    ),
    (
        "mkfifo pipe; filch map --joblog pipe.tsv seq ::: 200000 > pipe &
        exec 3< pipe; read -r first <&3; kill -9 $!; wait $! 2> /dev/null; exec 3<&-
        filch map --joblog pipe.tsv --resume seq ::: 200000 | wc -l",
        "200000\n",
    ),
    // A reader may throw away what it has taken last.
    (
        "job() { filch map -k --joblog head.tsv $1 'test {} != 3 || until test -e '$PWD'/head.go; do sleep 0.1; done; echo {}' ::: 1 2 3; }
        job | (read -r one; read -r two; until grep -q ^2 head.tsv; do sleep 0.1; done; echo $one) > head.txt
        touch head.go; job --resume >> head.txt; sort -u head.txt; rm head.*",
        "1\n2\n3\n",
    ),
    // One task, for only what came within the last moment is printed again.
    (
        "mkfifo left; filch map --joblog left.tsv echo ::: a > left &
        exec 3< left; until grep -q ^1 left.tsv; do sleep 0.1; done; exec 3<&-; wait $!
        filch map -k --joblog left.tsv --resume echo ::: a; rm left*",
        "a\n",
    ),
    (
        "job() { filch map --joblog cut.tsv --results cut $1 'yes {} | head -c 20000' ::: 1 2; }
        (trap '' XFSZ; ulimit -f 16; job); echo $?; find cut -type f -size +1 | wc -l; wc -l < cut.tsv
        job --resume; echo $?; cat cut/1/*/stdout | wc -c; rm -r cut cut.tsv",
        "4\n0\n1\n0\n40000\n",
    ),
    // Failed commands run again as the log has them, and under their numbers.
    (
        "filch map -k --joblog fail.tsv 'test {} != 2 -o -e mended && echo {}' ::: 1 2 3
        filch map --here --joblog fail.tsv --retry-failed < /dev/null; touch mended
        filch map --here --joblog fail.tsv --retry-failed echo ::: 1 2 3; filch map --joblog fail.tsv --retry-failed
        cut -f1,7,9 fail.tsv | sort -n | uniq -c | tr -s ' \t' ' '; rm mended",
        "1\n3\n2\n 1 Seq Exitval Command\n 1 1 0 test 1 != 2 -o -e mended && echo 1\n 1 2 0 test 2 != 2 -o -e mended && echo 2\n 2 2 1 test 2 != 2 -o -e mended && echo 2\n 1 3 0 test 3 != 2 -o -e mended && echo 3\n",
    ),
    // A log does not know -o, so no task is logged as done whose file has stayed away.
    (
        "job() { filch map --joblog out.tsv $1 -o {}.made \"test -e $PWD/mended && echo {} > {out}\" ::: a; }
        job; touch mended; filch map --joblog out.tsv --retry-failed; echo $?
        job --resume-failed; cat a.made; echo out.tsv*; rm mended a.made",
        "2\na\nout.tsv\n",
    ),
    // Nor does it know what else tasks get.
    (
        "for more in '--array 10-12' '--env SEED={} -a numbers' --pipe '--wd {//}'; do seq 2 > numbers
            filch map --joblog more.tsv $more 'exit 1' < numbers; filch map --joblog more.tsv --retry-failed; echo $?; rm more.tsv* numbers
        done; filch map --joblog typo.tsv --retry-failed; echo $?",
        "2\n2\n2\n2\n2\n",
    ),
    // Pieces have no values that keep their results apart.
    (
        "seq 4 | filch map --pipe -N2 --results pieces cat 2>&1 | grep -c 'only the last one stays'; rm -r pieces",
        "1\n",
    ),
    // Lines that a task prints twice are announced.
    (
        "filch map --line-buffer --retries 2 \"test -e $PWD/second && exec echo {}; echo {}; until test -e $PWD/second; do sleep 0.1; done; exit 1\" ::: a 2> said |
            { read line; touch second; cat; }; grep -c 'begun anew' said; rm said second",
        "a\n1\n",
    ),
    // The tasks of a command have different numbers, also if they are in several jobs.
    (
        "mkfifo seen; { echo a; read _ < seen; echo b; } | filch map -k 'echo {} $FILCH_INDEX' |
            { read line; echo $line; echo > seen; cat; }; rm seen",
        "a 0\nb 1\n",
    ),
    // The command in the log is the one that was typed.
    (
        "filch map -v --here --joblog typed.tsv echo ::: 'a b'; filch map --here --joblog typed.tsv --resume 'echo {}; :' ::: x c
        cut -f9 typed.tsv",
        "echo 'a b'\na b\nc\nCommand\necho 'a b'\necho c; :\n",
    ),
    // A value with a line feed is one line of the log.
    (
        "printf 'a\\nb\\0c' | filch map -0 -k --joblog lf.tsv 'echo {} | wc -l'
        printf 'a\\nb\\0c\\0d' | filch map -0 -k --joblog lf.tsv --resume 'echo {} | wc -l'; wc -l < lf.tsv",
        "2\n1\n1\n4\n",
    ),
    // Functions and variables of the shell.
    (
        "greet() { echo \"$GREETING $1\"; }; export -f greet; export GREETING=hello
        filch map -k greet ::: ada grace; filch map 'greet {} | tr a-z A-Z' ::: ada",
        "hello ada\nhello grace\nHELLO ADA\n",
    ),
    (
        "greet() { echo \"hi $1\"; }; export -f greet
        filch map --env greet greet ::: ada; echo ada | filch map -I{} bash -c 'greet {}'",
        "hi ada\nhi ada\n",
    ),
    ("export SEED=7; filch map 'echo $SEED-{}' ::: a", "7-a\n"),
    // Parts of the cluster.
    ("filch map -j 50% echo ::: a; filch map -j-1 echo ::: b; filch map -j+0 echo ::: c", "a\nb\nc\n"),
    (
        "with=$(filch map --nice 3 'nice; : {}' ::: a); without=$(filch map 'nice; : {}' ::: a)
        # A task that lasts, as any may on a busy machine, gets 5 more. Under `nice -n 19` there is no more.
        echo $((with == 19 || without == 19 ? 3 : (with - without + 20) % 5))",
        "3\n",
    ),
    // A line of output is there before its task ends.
    (
        "filch map --tag --line-buffer 'echo begun; until test -e '$PWD'/{}.seen; do sleep 0.1; done; echo over' ::: a |
        while read line; do echo \"$line\"; touch a.seen; done",
        "a\tbegun\na\tover\n",
    ),
    // Three of four tasks run as long as each other; the last one would never end.
    (
        "filch map -k -j 2 --timeout 500% 'test {} = 4 && sleep 1000; sleep 1; echo {}' ::: 4 1 2 3 2> said
        grep -c 'time limit' said",
        "1\n2\n3\n1\n",
    ),
    // Behind `--`, an argument stays one.
    ("printf 'x\n>y\n' > seq.fa; filch map --here -- grep -c '>' {} ::: seq.fa; rm seq.fa", "1\n"),
    // What runs may end; nothing else starts.
    (
        "task='test {} = 1 && until test -e '$PWD'/two; do sleep 0.1; done && exit 1; touch '$PWD'/two; sleep 3; echo {}'
        filch map -j 2 --halt soon,fail=1 \"$task\" ::: 1 2 3 4; echo $?; rm two",
        "2\n1\n",
    ),
];

const FILES: &str = r#"
echo 1 > a.log; printf '1\n2\n' > b.log; seq 500000 > huge.txt; mkdir packed kept
printf 'lr,seed\n0.1,1\n0.01,2\n' > runs.csv
printf '#!/bin/sh\necho $*\n' > train
printf '#!/bin/sh\necho $(($1 * $1)) > result-$1\n' > simulate
chmod +x train simulate
cat > pipeline.toml <<EOF
[step.index]
array = "1-10"
run = "test {} -le 8 || until test -e $PWD/go; do sleep 0.1; done; echo {} > {out}"
output = "index/{}"

[step.count]
glob = "*.log"
run = "wc -l < {} > {out}"
output = "{.}.lines"

[step.align]
csv = "runs.csv"
needs = "index"
run = "cat index/* | wc -l > {out}; echo {lr} >> {out}"
output = "{seed}.sam"

[step.report]
needs = "align"
run = "cat *.sam > report.txt"
output = "report.txt"
EOF
"#;

/// Submits a job of several steps that has a mistake at first, asks why it waits, and runs the
/// failed tasks of another one again.
fn pipeline(node: &Node, dir: &Path) {
    let wrong = "sed 's/needs = \"index\"/needs = \"indx\"/' pipeline.toml > wrong.toml; filch submit wrong.toml";
    let refused = bash(node, dir, wrong).expect(2);
    let said = "wrong.toml: line 13: step \"align\" needs \"indx\"; did you mean \"index\"?";
    assert!(refused.err.contains(said), "{refused:?}");
    let job = bash(node, dir, "filch submit pipeline.toml").ok().text();
    until("the index is nearly there", LONG, || {
        let why = bash(node, dir, &format!("filch explain {job}")).ok().text();
        if why.contains("2 for \"index\" (80 % done)") { Ok(()) } else { Err(why) }
    });
    bash(node, dir, &format!("touch go; filch wait {job}")).ok();
    let report = std::fs::read_to_string(dir.join("report.txt")).unwrap();
    assert_eq!(report, "10\n0.1\n10\n0.01\n");
    assert_eq!(bash(node, dir, "cat a.lines b.lines").ok().text(), "1\n2\n");

    let line = "filch submit 'test {} = 1 || test -e '$PWD'/mended && echo {}' ::: 1 2 3";
    let job = bash(node, dir, line).ok().text();
    bash(node, dir, &format!("filch wait {job}")).expect(1);
    let again = bash(node, dir, &format!("touch mended; filch retry --failed -k {job}")).ok();
    assert_eq!(again.text(), "2\n3\n");
}

/// Calls a function in a new directory with the files.
fn prepared(shared: &Shared, run: impl FnOnce(&Node, &Path)) {
    let dir = new_dir();
    shared.with(|node| {
        bash(node, dir.path(), FILES).ok();
        run(node, dir.path());
    });
}

pub fn tests() -> Vec<Trial> {
    let mut all = Vec::new();
    for (group, shared) in [("one node", &ONE), ("two nodes", &TWO)] {
        let lines = LINES.iter().filter(|(line, _)| has_python_for(line));
        for (line, want) in lines.chain(has_convert().then_some(&PHOTOS)) {
            all.push(test(group, line, move || {
                prepared(shared, |node, dir| {
                    let done = bash(node, dir, line);
                    assert_eq!(done.text(), *want, "{line}\n{}", done.err);
                });
            }));
        }
        all.push(test(group, "filch submit pipeline.toml", move || prepared(shared, pipeline)));
    }
    all
}

const PHOTOS: (&str, &str) = (
    "mkdir photos; convert rose: photos/a.png; convert logo: photos/b.png
        filch map -i {} -o 'thumbs/{/.}.jpg' -- convert {in} -resize 300x {out} ::: photos/*.png; ls thumbs",
    "a.jpg\nb.jpg\n",
);

fn has_convert() -> bool {
    Path::new("/usr/bin/convert").exists()
}
