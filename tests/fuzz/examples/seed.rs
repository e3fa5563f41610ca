//! `seed DIRECTORY`: writes initial inputs for the fuzzer, one folder per target.
//!
//! Messages, facts and records are drawn: arbitrary bytes that decode to a value. So every kind is
//! there, whatever the types are today.
#![allow(clippy::print_stdout)]

use std::path::Path;

use filch_functions::{DivisibleKind, Uts};
use filch_fuzz::talk::{Turn, manifest, spec};
use filch_sim::rng::Dice;
use filch_types::ask::Ask;
use filch_types::items::{Item, Writer};
use filch_types::look::{Look, Seen};
use filch_types::manifest::InFile;
use filch_types::members::Known;
use filch_types::record::Record;
use filch_types::sign::Simulated;
use filch_types::wire::{Message, Request, Response, Summary};
use filch_types::{BlobId, Fact, NodeId, SignedManifest, codec, limits};
use serde::Serialize;
use serde::de::DeserializeOwned;

const PEER: NodeId = NodeId([3; 32]);
/// Number of variants of the largest enum, and of values that are drawn of each.
const VARIANTS: u8 = 32;
const EACH: usize = 4;

/// Returns values of each variant of a type.
fn drawn<T: DeserializeOwned>() -> Vec<T> {
    let mut dice = Dice::stream(1, std::any::type_name::<T>());
    let mut all = Vec::new();
    for variant in 0..VARIANTS {
        // Small numbers are valid as lengths, variants and text.
        let mut draw = || {
            let small = || {
                let most = 1 << dice.below(5);
                dice.below(most) as u8
            };
            let rest = std::iter::repeat_with(small).take(2000);
            let bytes: Vec<u8> = std::iter::once(variant).chain(rest).collect();
            postcard::take_from_bytes(&bytes).ok().map(|(value, _)| value)
        };
        all.extend(std::iter::repeat_with(&mut draw).take(500).flatten().take(EACH));
    }
    all
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    codec::encode(value, limits::MAX_FRAME).expect("encodes")
}

/// Returns drawn values behind a byte for their type.
fn kind<T: DeserializeOwned + Serialize>(kind: u8) -> impl Iterator<Item = Vec<u8>> {
    drawn::<T>().into_iter().map(move |value| [vec![kind], encode(&value)].concat())
}

fn signed() -> SignedManifest {
    SignedManifest::sign(&manifest(2, 30), &Simulated(PEER)).expect("signs")
}

fn talks() -> Vec<Vec<u8>> {
    let speak = |start: u8, steps: &[Turn]| {
        steps.iter().fold(vec![start], |out, s| postcard::to_extend(s, out).expect("encodes"))
    };
    let drawn = drawn::<Turn>().into_iter().enumerate().map(|(n, step)| {
        let steps = [Turn::Pass(1200), step, Turn::Done, Turn::Done, Turn::Pass(3000), Turn::Done];
        speak(n as u8 % 8, &steps)
    });
    drawn.chain(stories().iter().map(|(start, steps)| speak(*start, steps))).collect()
}

/// Lives of a node with several steps, and in which state each begins.
fn stories() -> [(u8, Vec<Turn>); 3] {
    let work = vec![
        Turn::Pass(100),
        Turn::Ends(0, 0),
        Turn::Ends(1, 2),
        Turn::Ends(0, 3),
        Turn::Pass(150),
        Turn::Done,
        Turn::Fails,
        Turn::Pass(20_000),
        Turn::Done,
        Turn::Revoke(0, true),
        Turn::Done,
        Turn::Pass(40_000),
    ];
    let watch = vec![
        Turn::Gossip(drawn().remove(0)),
        Turn::Watch(0),
        Turn::Down(2),
        Turn::Pass(9000),
        Turn::Up(2),
        Turn::Done,
    ];
    let sent = vec![
        Turn::Submit(3, Box::new(spec(4))),
        Turn::Done,
        Turn::Fails,
        Turn::Silence(0),
        Turn::Drain,
        Turn::Pass(5000),
    ];
    [(1, work), (3, watch), (4, sent)]
}

fn records() -> Vec<Vec<u8>> {
    let kept = [Record::Manifest(signed().job(), signed()), Record::Held(signed().job())];
    kept.iter().chain(&drawn()).map(encode).collect()
}

fn facts() -> Vec<Vec<u8>> {
    let plain = [vec![1], encode(&manifest(2, 30))].concat();
    kind::<Fact>(0).chain([plain]).collect()
}

fn frames() -> Vec<Vec<u8>> {
    let all = kind::<Message>(0).chain(kind::<Request>(1)).chain(kind::<Response>(2));
    all.chain(kind::<Summary>(3)).chain(kind::<Look>(4)).chain(kind::<Seen>(5)).collect()
}

fn asks() -> Vec<Vec<u8>> {
    let one = |ask: Ask| ask.frame().expect("fits");
    let frames: Vec<Vec<u8>> = drawn().into_iter().map(one).collect();
    [frames[..3].concat()].into_iter().chain(frames).collect()
}

fn members() -> Vec<Vec<u8>> {
    let own = ["/ip4/10.0.0.1/tcp/4600", "/ip6/fe80::1/tcp/4600", "host.lan:4600"];
    let known = |count: u8| {
        let own = own.map(str::to_owned).to_vec();
        Known::new(own.clone(), (0..count).map(|n| (NodeId([n; 32]), own.clone())))
    };
    [0, 5, 64].map(known).iter().map(encode).collect()
}

fn items() -> Vec<Vec<u8>> {
    let list = |count: u32| {
        let mut w = Writer::default();
        for n in 0..count {
            let file = InFile {
                path: format!("in/{n}"),
                blob: BlobId([n as u8; 32]),
                len: 5,
                mode: Default::default(),
                moved: false,
            };
            w.push(&Item { values: vec![format!("v{n}")], inputs: vec![file], ..Item::default() })
                .expect("fits");
        }
        w.finish()
    };
    vec![list(0), list(1), list(70)]
}

fn parts() -> Vec<Vec<u8>> {
    let trees = ["geo:4,6,19", "bin:50,0.12,8,42", "T1", "T3"];
    let mut all = Vec::new();
    for args in trees {
        let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
        if let Ok(mut work) = Uts.start(&args) {
            all.push(work.pack());
            if work.process(300).is_ok() {
                all.push(work.pack());
            }
        }
    }
    all
}

fn lines(kinds: &[(u8, &str)]) -> Vec<Vec<u8>> {
    kinds.iter().map(|(k, text)| [&[*k], text.as_bytes()].concat()).collect()
}

const SPEC: &str = r#"{"name":"demo","steps":[
{"name":"a","tasks":{"array":{"first":1,"step":2,"count":3}},"program":{"command":{"argv":["echo","{}","{{x}"]}},"outputs":["{}.txt"]},
{"name":"b","program":{"function":{"name":"noop"}},"needs":[{"step":0}],"limits":{"timeout":{"ms":50}}}]}"#;

fn api() -> Vec<Vec<u8>> {
    lines(&[
        (1, SPEC),
        (0, &format!(r#"{{"spec":{SPEC},"nonce":"00112233445566778899aabbccddeeff"}}"#)),
        (2, r#"{"paths":["/a/b","/c"]}"#),
        (3, r#"{"directory":"/tmp/x"}"#),
        (4, r#"{"grace_ms":500}"#),
        (5, r#"{"submitted":{"job":"00"}}"#),
        (6, r#"{"result":{"task":1}}"#),
        (7, r#"{"at_ms":1,"kind":"peer_joined"}"#),
        (8, r#"{"id":"00","name":"x"}"#),
    ])
}

fn texts(folder: &Path, ext: &str, most: u64) -> Vec<Vec<u8>> {
    let entries =
        std::fs::read_dir(folder).expect("the folder is there").map(|e| e.expect("readable"));
    let fits = |e: &std::fs::DirEntry| {
        e.path().extension().is_some_and(|x| x == ext)
            && e.metadata().is_ok_and(|m| m.len() <= most)
    };
    entries.filter(fits).map(|e| std::fs::read(e.path()).expect("readable")).collect()
}

fn runs() -> Vec<Vec<u8>> {
    let spell = |seed: u64| {
        let mut dice = Dice::stream(seed, "fuzz");
        let len = dice.between(200, 700);
        let mut bytes = vec![seed as u8];
        bytes.extend((0..len).map(|_| dice.below(256) as u8));
        bytes
    };
    (0..20).map(spell).collect()
}

fn templates() -> Vec<Vec<u8>> {
    let all = [
        "",
        "plain",
        "a {} b",
        "{.}{/}{//}{/.}{#}{%}",
        "{2/.} {in} {in3} {out} {out2}",
        "awk '{print $1}'",
        "{{}",
        "x{",
    ];
    all.iter().map(|t| t.as_bytes().to_vec()).collect()
}

fn main() {
    let to = std::env::args().nth(1).unwrap_or_else(|| "corpus".into());
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let all = [
        ("api", api()),
        ("asks", asks()),
        ("parts", parts()),
        ("facts", facts()),
        ("frames", frames()),
        ("items", items()),
        ("members", members()),
        ("records", records()),
        ("run", runs()),
        ("scenarios", texts(&root.join("simulations"), "toml", 4096)),
        ("schedules", texts(&root.join("crates/sim/corpus/schedules"), "json", 4096)),
        ("talk", talks()),
        ("templates", templates()),
    ];
    for (name, inputs) in all {
        let folder = Path::new(&to).join(name);
        std::fs::create_dir_all(&folder).expect("a directory can be made");
        for bytes in &inputs {
            let file = folder.join(BlobId::of(bytes).short());
            std::fs::write(file, bytes).expect("a file can be written");
        }
        println!("{name}: {}", inputs.len());
    }
}
