//! Tests of lines with values, most of them against real shells.

use super::*;

fn expanded(line: &str, values: &[&str]) -> String {
    let values: Vec<String> = values.iter().map(|v| (*v).to_owned()).collect();
    let cx = Context { values: &values, ..Context::default() };
    expand(&Template::parse(line).unwrap(), &cx)
}

#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "a real shell must agree")]
fn printed_by(shell: &str, line: &str, values: &[&str]) -> String {
    let values: Vec<String> = values.iter().map(|v| (*v).to_owned()).collect();
    let cx = Context { values: &values, ..Context::default() };
    let (line, variables) = runnable(&Template::parse(line).unwrap(), &cx);
    let mut sh = std::process::Command::new(shell);
    let out = sh.args(["-c", &line]).envs(variables).output().unwrap();
    String::from_utf8(out.stdout).unwrap()
}

fn printed(line: &str, values: &[&str]) -> String {
    printed_by("sh", line, values)
}

#[test]
fn bash_does_what_the_line_that_is_shown_does() {
    for (line, value, want) in [
        ("echo run{1..{}}", "3", "run1 run2 run3"),
        ("echo {{{}..e} {x,{}}", "d", "d e x d"),
        ("echo {1..{}}", "$(echo 2)", "{1..$(echo 2)}"),
        ("{ echo {}; }", "3", "3"),
        (r#"echo "$\{}" $\{} \$\{}"#, "(id)", "$(id) $(id) $(id)"),
        ("cat <<'A'; cat <<B\n{}\nA\n{}\nB", "v", "v\nv"),
        ("echo {}>&1 1{}</dev/null '{}>'", "3", "3 13 3>"),
        ("trap 'echo {1..{}}' EXIT", "3", "1 2 3"),
        (r"echo $'{}\tdone'", r"a\t'b", "a\\t'b\tdone"),
        (r"echo $'it\'s' {}", "a  b", "it's a  b"),
        (r#"echo "$'" {}"#, "a  b", "$' a  b"),
        ("cat <<E\n$(basename {}) `basename {}` '{}'\nE", "d/a b", "a b a b 'd/a b'"),
        (
            "cat <<E\n$(basename '{}') \\$( \\` $((1 + 1))\nE\necho {}",
            "d/a  b",
            "a  b $( ` 2\nd/a  b",
        ),
    ] {
        let shown = expanded(line, &[value]);
        assert_eq!(printed_by("bash", line, &[value]).trim_end(), want, "{line}");
        if !shown.contains('{') {
            assert_eq!(printed_by("bash", &shown, &[]).trim_end(), want, "{shown}");
        }
    }
}

#[test]
fn values_are_quoted_where_they_stand() {
    for (line, value, want) in [
        ("gzip -c {} > {}.gz", "a.log", "gzip -c a.log > a.log.gz"),
        ("gzip -c {} > {}.gz", "a b", "gzip -c 'a b' > 'a b'.gz"),
        ("echo '{}' \"<{/}>\"", "it's", r#"echo 'it'\''s' "<it's>""#),
        (r"echo \' {} \{}", "x", r"echo \' x x"),
        ("{} -p ls; {}", "time", "\\time -p ls; \\time"),
        (r#"echo $V{} "$V{}" '$V{}' \$V{}"#, "1", r#"echo ${V}1 "${V}1" '$V1' \$V1"#),
        ("", "ls | wc", "ls | wc"),
        ("echo {x,{}} {}", "a,b", "echo {x,'a,b'} a,b"),
    ] {
        assert_eq!(expanded(line, &[value]), want, "{line}");
    }
}

#[test]
fn a_real_shell_agrees() {
    let value = "a'b\"c $HOME `id` \\ \n;x*";
    let want = [value; 3].join(".");
    for line in [
        r#"printf '%s.%s.%s' {} "{}" '{}'"#,
        r#"f() { printf "$1%s.%s" {} "{}."; }; set -- x; f '' y; printf %s {}"#,
        r#"printf %s "$(case a in b) ;; a) printf %s. {};; esac; printf %s. {})"{}"#,
        r#"printf %s "$(for x in 1; do case a in (b) ;; a) printf %s. {};; esac; done){}."{}"#,
        r#"printf %s "$(: $(:) case a; true case b){}.{}."{}"#,
        "# print {}, don't sort\nprintf %s {}.{}.{}",
        ": a \\\n# it's {}\nprintf %s {}.{}.{}",
        r#": $(:)#{} ''#{}; printf %s "{}.{}.{}""#,
        "cat <<E | head -c -1; printf %s {}\n{}.{}.\nE\n",
        r#"printf '%s.%s.%s' "`printf %s {}`" "$(printf %s {})" `printf %s "{}" > /dev/null`{}"#,
    ] {
        assert_eq!(printed(line, &[value]), want, "{}", expanded(line, &[value]));
    }
    assert_eq!(printed("echo $((2 * ({} + 1)))", &["3"]), "8\n");
    assert_eq!(printed("cat <<'E'\n$1 {}\nE\n", &["d/a.txt"]), "$1 d/a.txt\n");
    assert_eq!(printed("cat <<E\n{}\nE\n", &["a\nE\necho out"]), "a\nE\necho out\n");
}

#[test]
fn a_value_is_one_word_behind_and_in_the_braces_of_a_variable() {
    for value in ["old notes", "*", "[1]", "a'b\"c } $(echo x)", ""] {
        let want = format!("<{value}>");
        for line in [
            r#"f=a; n="${f#"${P}"}"; printf '<%s>' {}"#,
            r#"n="${f:-"${P}/a}"}"; printf '<%s>' '{}'"#,
            r#"n=${f:-'"'${P#\}}}; trap "printf '<%s>' {}" EXIT"#,
            r#"f=a; n="${f%'"'}"; printf '<%s>' '{}'"#,
            r#"printf '<%s>' ${f:-{}}"#,
            r#"printf '<%s>' "${f:-{}}""#,
            r#"printf '<%s>' "${f:-${g:-"{}"}}""#,
            r#"f=1{}; printf '<%s>' "${f#1}"; test "${f%{}}" = 1 || echo pattern"#,
            r#"trap 'printf "<%s>" "${f:-{}}"' EXIT"#,
            r#"trap "printf '<%s>' ${f:-{}}" EXIT"#,
            "cat <<E | head -c -1\n<{}>\nE",
        ] {
            for shell in ["sh", "bash"] {
                assert_eq!(printed_by(shell, line, &[value]), want, "{shell}: {line}");
                let shown = expanded(line, &[value]);
                assert_eq!(printed_by(shell, &shown, &[]), want, "{shell}: {shown}");
            }
        }
        for sum in ["((n = 1<<20))", "n=$[1<<2]", "((n++)); cat <<E\nE"] {
            let line = format!("{sum}\nprintf '<%s>' '{{}}'");
            assert_eq!(printed_by("bash", &line, &[value]), want, "{line}");
        }
    }
    let line = r#"s=abc a=(x y); echo ${s:{}} "${s:{}:{}}" "${a[{}]}" $((${a:+{}} + {})); (({} == 1)) && echo"#;
    assert_eq!(printed_by("bash", line, &["1"]), "bc b y 2\n\n");
}

#[test]
fn the_text_of_a_trap_has_a_value_as_one_word() {
    for value in ["report 2.txt", "a'b\"c $HOME `id` \\ ;x*", "plain"] {
        for line in [
            "trap 'printf %s {}' EXIT",
            r#"trap 'printf %s "{}"' EXIT"#,
            r#"trap "printf %s {}" EXIT"#,
            r#"trap -- "printf %s '{}'" EXIT"#,
            r#"if true; then trap "printf $((1 - 1))${X}%s {} | cut -c2- | head -c -1" EXIT; fi"#,
            r#"trap 'printf %s "$(printf %s {})"' EXIT"#,
            r#"trap "printf %.0s%s can\'t {}" EXIT"#,
            "if trap 'printf %s {}' EXIT; then :; fi",
            r#"X="a b" Y=$X command trap 'printf %s {}' EXIT"#,
            "! trap 'printf %s {}' EXIT",
            "2>/dev/null <&0 trap 'printf %s {}' EXIT",
            "trap 2>&1 </dev/null 'printf %s {}' EXIT",
            "command -p trap 'printf %s {}' EXIT",
            r"\trap 'printf %s {}' EXIT",
            r#"t"ra"p '--' 'printf %s {}' EXIT"#,
            "trap \\\n 'printf %s {}' EXIT",
            "tr\\\nap \"printf %s \\\n{}\" EXIT",
            r#"trap 'trap "printf %s {}" EXIT' USR1; kill -USR1 $$"#,
            ">&1 printf %.0s%s trap {}",
            r#"X=$(echo a b) Y="`echo c`"d trap 'printf %s {}' EXIT"#,
            "$(echo printf) %.0s%s trap {}",
            "true && \\\n  trap 'printf %s {}' EXIT",
            "printf %.0s%.0s%s if trap {}",
            "trap : EXIT; printf %s {}",
            "printf %.0s%s trap {}",
        ] {
            for shell in ["sh", "bash"] {
                assert_eq!(printed_by(shell, line, &[value]), value, "{shell}: {line}");
                let shown = expanded(line, &[value]);
                assert_eq!(printed_by(shell, &shown, &[]), value, "{shell}: {shown}");
            }
        }
    }
}

#[test]
fn a_file_is_a_program_also_behind_keywords_and_variables() {
    let file = Template::literal("s.sh");
    for (line, want) in [
        ("X=1 Y='a b' {} {}", "X=1 Y='a b' ./s.sh s.sh"),
        ("if {}; then {}; else time {}; fi", "if ./s.sh; then ./s.sh; else time ./s.sh; fi"),
        ("while ! {}; do { exec {}; }; done", "while ! ./s.sh; do { exec ./s.sh; }; done"),
        ("X={} echo if {} Y=1 {}", "X=s.sh echo if s.sh Y=1 s.sh"),
        ("echo $(X=1) do {}; iffy {}; if-x {}", "echo $(X=1) do s.sh; iffy s.sh; if-x s.sh"),
        ("X=$(cat {}) Y+=`{}` {} {}", "X=$(cat s.sh) Y+=`./s.sh` ./s.sh s.sh"),
        (
            "awk -f <({} a) n=1 {} | tee >({}) {}",
            "awk -f <(./s.sh a) n=1 s.sh | tee >(./s.sh) s.sh",
        ),
        ("$(which cat) {} $(pwd){}", "$(which cat) s.sh $(pwd)s.sh"),
        ("for x in {}; do command -v {}; done", "for x in s.sh; do command -v s.sh; done"),
    ] {
        let pasted = paste(&Template::parse(line).unwrap(), |_| Some(&file), 1, &mut Vec::new());
        assert_eq!(pasted.unwrap(), Template::literal(want), "{line}");
    }
}

#[test]
fn a_command_goes_on_behind_an_inner_one() {
    for line in ["echo $(x) {}", "diff <(x) {}", "echo `x`{}"] {
        assert_eq!(expanded(line, &["a=1"]), line.replace("{}", "a=1"));
    }
    assert_eq!(expanded("X=$(x) {}", &["a=1"]), r"X=$(x) \a=1");
}

#[test]
fn a_trap_is_found_behind_keywords_of_bash() {
    assert_eq!(printed_by("bash", "function f { trap 'echo {}' EXIT; }; f", &["a;b"]), "a;b\n");
    assert_eq!(printed_by("bash", "time -p trap 'echo {}' EXIT", &["a;b"]), "a;b\n");
}

#[test]
fn bash_does_not_expand_a_value_behind_a_redirection_of_both_streams() {
    for (line, value, want) in [
        ("x >& {}.log", "$(id)", "x > '$(id)'.log 2>&1"),
        ("x 1>&{}.log {}", "it's", r"x 1>'it'\''s'.log 2>&1 'it'\''s'"),
        ("x1>& $(basename {})", "$a", "x1> $(basename '$a') 2>&1"),
        ("(a;>&$(b 2>&1){})", "$a", "(a;>$(b 2>&1)'$a' 2>&1)"),
        ("cat <<E >&{}\nx\nE", "$a", "cat <<E >'$a' 2>&1\nx\nE"),
        ("x >&{}", "2", "x >&2"),
        ("x 2>&{}", "$a", "x 2>&'$a'"),
        (r"x a\ 2>& {}", "$a", r"x a\ 2> '$a' 2>&1"),
        (r"x a\\ 2>&{}", "$a", r"x a\\ 2>&'$a'"),
        ("x >&2 {}", "$a", "x >&2 '$a'"),
        ("x >& log; y '>&' {}", "$a", "x >& log; y '>&' '$a'"),
    ] {
        assert_eq!(expanded(line, &[value]), want, "{line}");
    }
    let line = r#"cd "$(mktemp -d)" && echo hi >& {}.log; ls; cat {}.log; rm -r "$PWD""#;
    assert_eq!(printed_by("bash", line, &["$(echo x)'s"]), "$(echo x)'s.log\nhi\n");
}

/// Wherever the reader loses track, a value is at worst the wrong text.
#[test]
fn no_value_is_a_command() {
    let values = [
        "$(echo RAN)",
        "`echo RAN`",
        "1)); echo RAN #",
        "\necho RAN\n",
        "x[$(echo RAN)]",
        "'; echo RAN; '",
    ];
    for line in [
        "echo \"`basename \\\"{}\\\"`\"",
        "echo $(( {} + 1 ))",
        "echo \"$(case a in a) echo {};; esac)\"",
        "cat <<'THE END'\n{}\nTHE END\necho {}",
        "cat <<A; cat <<'B'\n{}\nA\n{}\nB\n",
        "cat <<E\n$(( {} )) $(echo {}) `echo {}`\nE\n",
        "echo $'\\'{}' {1..{}}",
        "x=$((1 << 2))\necho {}",
        "echo 1 # {} isn't it\necho {}",
        "echo ${x%'}'} {} \"${x:-\"a } b\"}\" {}",
        "echo `echo \\`echo {}\\`` \\{}",
    ] {
        for value in values {
            let out = printed(line, &[value]) + &printed_by("bash", line, &[value]);
            let out = out.replace(value, "").replace(value.trim(), "");
            assert!(!out.lines().any(|line| line.trim() == "RAN"), "{line} {value}: {out}");
        }
    }
}

#[test]
fn no_value_is_a_command_among_very_many() {
    let numbers = Vec::from_iter((0..=VARIABLES).map(|n| n.to_string()));
    for (line, last) in [
        ("cat <<E\n$(: {})\nE", "x\nE\necho RAN\n"),
        (r": $'a\' {}", "; echo RAN #"),
        (r#": ${V:+--level "${V}"}; : {}"#, "x;echo RAN"),
        (": # {}", "x\necho RAN\n"),
    ] {
        let values = Vec::from_iter(numbers.iter().map(String::as_str).chain([last]));
        for shell in ["sh", "bash"] {
            assert!(!printed_by(shell, line, &values).contains("RAN"), "{shell}: {line}");
        }
    }
    let shown = expanded("cat <<E\n$(: {})\nE", &["x\nE\necho RAN\n"]);
    assert!(!printed_by("bash", &shown, &[]).contains("RAN"), "{shown}");
    assert_eq!(printed_by("bash", "V=v; echo {a,$V{}}", &["3"]), "a v3\n");
}

#[test]
fn a_value_that_is_appended_belongs_to_the_last_command() {
    let value = Template::parse("{}").unwrap();
    for (line, want) in [
        ("set -e\nwc -l\n\n  ", Some("set -e\nwc -l {}")),
        ("wc \\\n", Some("wc \\\n {}")),
        ("cat f |", Some("cat f | {}")),
        ("echo hi #", Some("echo hi # {}")),
        (r"find . -exec x \;", Some(r"find . -exec x \; {}")),
        ("cd d &&", Some("cd d && {}")),
        ("echo x;\n", None),
        ("x\nexit 0\n", None),
        ("for x in 1; do x; done", None),
        ("wc -l # counts\n", None),
        ("cat <<E\nx\nE\n", None),
    ] {
        let longer = appended(&Template::literal(line), vec![value.clone()]);
        assert_eq!(longer.map(|line| line.to_string()).as_deref(), want, "{line}");
    }
}

#[test]
fn a_line_with_many_values_is_as_long_as_they_were_counted() {
    for (line, value) in [("N=${N:-1}; ls {}", "my file"), ("ls {}", "0"), ("ls {}", "it's")] {
        let values = Vec::from_iter((0..9000).map(|n| format!("{value}{}", n % 2)));
        let cx = Context { values: &values, ..Context::default() };
        let room = values.iter().map(|value| room_for(value)).sum::<usize>();
        let (run, _) = runnable(&Template::parse(line).unwrap(), &cx);
        assert!(run.len() <= room + VARIABLES * REFERENCE, "{line}: {value}");
    }
}

#[test]
fn several_values_are_several_words() {
    assert_eq!(printed("printf '<%s>' {}", &["a b", "it's"]), "<a b><it's>");
    assert_eq!(printed("printf '<%s>' {1} {3} \"{2}\"", &["a b", "c"]), "<a b><c>");
    assert_eq!(printed("printf '<%s>' \"{}\" '{}'", &["a b", "c", "d"]), "<a b c d><a b c d>");
}
