use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use filch_blobs::{BlobStore, Options, Take};
use filch_types::items::{Item, Writer};
use filch_types::manifest::{Generator, InFile, Program, Step};
use filch_types::{BlobId, BlobRef, JobId, JobSpec, Manifest, NodeId, Nonce};
use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::closure::Holder;
use super::peers::Peers;
use super::*;
use crate::process::stats::Stats;

mod swarm;

const A: NodeId = NodeId([1; 32]);
const B: NodeId = NodeId([2; 32]);
const C: NodeId = NodeId([3; 32]);

/// Other end of a stream.
#[derive(Clone)]
enum Peer {
    Serves(Server),
    /// Sends correct answers, but with one wrong bit at this offset.
    Lies(Server, usize),
    /// Sends correct answers up to this offset, then closes the stream.
    Dies(Server, usize),
    /// Sends correct answers up to this offset, then nothing more.
    Stalls(Server, usize),
    /// Begins to change the file of the blob when it has sent so many bytes.
    Edited(Server, usize, std::path::PathBuf),
    /// Always says that this node has the blob.
    Points(NodeId),
    Away,
}

#[derive(Default)]
struct Pipes {
    peers: Arc<Mutex<HashMap<NodeId, Peer>>>,
    opened: Mutex<Vec<NodeId>>,
    round_trips: Mutex<HashMap<NodeId, Duration>>,
    reported: Mutex<Vec<NodeId>>,
    /// Who opens the streams.
    me: NodeId,
}

impl Peers for Pipes {
    fn round_trips(&self) -> BoxFuture<'static, HashMap<NodeId, Duration>> {
        Box::pin(std::future::ready(self.round_trips.lock().unwrap().clone()))
    }

    fn report(&self, node: NodeId, _: String) {
        self.reported.lock().unwrap().push(node);
    }

    fn open(&self, to: NodeId) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        self.opened.lock().unwrap().push(to);
        let peer = self.peers.lock().unwrap().get(&to).cloned().unwrap_or(Peer::Away);
        let me = self.me;
        Box::pin(async move {
            let (near, far) = tokio::io::duplex(64 * 1024);
            match peer {
                Peer::Away => return Err(io::Error::other("away")),
                Peer::Serves(server) => {
                    drop(tokio::spawn(async move { server.serve(me, far).await }))
                }
                Peer::Points(node) => drop(tokio::spawn(point(far, node))),
                Peer::Lies(server, at) => pass(server, me, far, at, |byte| *byte ^= 1),
                Peer::Dies(server, at) => cut(server, me, far, at, std::future::ready(())),
                Peer::Stalls(server, at) => cut(server, me, far, at, std::future::pending()),
                Peer::Edited(server, at, path) => pass(server, me, far, at, move |_| {
                    let path = path.clone();
                    std::thread::spawn(move || std::fs::write(path, b"edited"));
                }),
            }
            Ok(Box::new(near) as Box<dyn Duplex>)
        })
    }
}

async fn point(mut far: tokio::io::DuplexStream, to: NodeId) -> io::Result<()> {
    let mut head = Vec::new();
    frame::write_head(&mut head, frame::Head::Elsewhere(to))?;
    while frame::read_ask(&mut far).await?.is_some() {
        far.write_all(&head).await?;
    }
    Ok(())
}

/// Serves a stream up to this offset of the answers, and closes it after `end`.
fn cut(
    server: Server,
    me: NodeId,
    far: tokio::io::DuplexStream,
    at: usize,
    end: impl Future<Output = ()> + Send + 'static,
) {
    let (inner, honest) = tokio::io::duplex(64 * 1024);
    tokio::spawn(async move { server.serve(me, honest).await });
    tokio::spawn(async move {
        let (from, mut to_server) = tokio::io::split(inner);
        let (mut asks, mut to) = tokio::io::split(far);
        let asked = tokio::io::copy(&mut asks, &mut to_server);
        let answered = async {
            tokio::io::copy(&mut from.take(at as u64), &mut to).await?;
            end.await;
            to.shutdown().await
        };
        tokio::select! { end = asked => end.map(drop), end = answered => end }
    });
}

/// Serves a stream, and calls `meddle` with the byte at this offset of the answers.
fn pass(
    server: Server,
    me: NodeId,
    far: tokio::io::DuplexStream,
    at: usize,
    meddle: impl Fn(&mut u8) + Send + 'static,
) {
    let (inner, honest) = tokio::io::duplex(64 * 1024);
    tokio::spawn(async move { server.serve(me, honest).await });
    tokio::spawn(meddled(inner, far, at, meddle));
}

async fn meddled(
    inner: tokio::io::DuplexStream,
    far: tokio::io::DuplexStream,
    at: usize,
    meddle: impl Fn(&mut u8),
) -> io::Result<()> {
    let (mut from, mut to_server) = tokio::io::split(inner);
    let (mut asks, mut to) = tokio::io::split(far);
    tokio::spawn(async move { tokio::io::copy(&mut asks, &mut to_server).await });
    let (mut seen, mut buf) = (0, vec![0; 4096]);
    loop {
        let n = from.read(&mut buf).await?;
        if n == 0 {
            return to.shutdown().await;
        }
        if (seen..seen + n).contains(&at) {
            meddle(&mut buf[at - seen]);
        }
        seen += n;
        to.write_all(&buf[..n]).await?;
    }
}

struct Bench {
    _dir: tempfile::TempDir,
    pipes: Arc<Pipes>,
    own: BlobStore,
    fetcher: Arc<Fetcher>,
    stats: Arc<Stats>,
}

fn store(dir: &std::path::Path, name: &str) -> BlobStore {
    BlobStore::open(&dir.join(name), Options::default()).unwrap()
}

fn bench() -> Bench {
    let dir = tempfile::tempdir().unwrap();
    let own = store(dir.path(), "own");
    let (pipes, stats) = (Arc::new(Pipes::default()), Arc::new(Stats::default()));
    let fetcher = Arc::new(Fetcher::new(own.clone(), pipes.clone(), stats.clone()));
    Bench { _dir: dir, pipes, own, fetcher, stats }
}

impl Bench {
    fn peer(&self, name: &str, blobs: &[Vec<u8>]) -> Server {
        let store = store(self._dir.path(), name);
        for b in blobs {
            store.put_bytes(b).unwrap();
        }
        Server::new(store, self.stats.clone(), Arc::new(|_| ()))
    }
    fn set(&self, id: NodeId, peer: Peer) {
        self.pipes.peers.lock().unwrap().insert(id, peer);
    }
}

fn bytes(n: usize, seed: u8) -> Vec<u8> {
    (0..n).map(|i| (i as u8).wrapping_mul(31).wrapping_add(seed) ^ (i >> 8) as u8).collect()
}

fn want(blobs: &[Vec<u8>]) -> Vec<BlobRef> {
    blobs.iter().map(|b| BlobRef { id: BlobId::of(b), len: b.len() as u64 }).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn many_small_and_some_large_blobs_come_over_few_streams() {
    let b = bench();
    let mut blobs: Vec<Vec<u8>> =
        (0..300u16).map(|n| [&n.to_le_bytes()[..], &bytes(100, 7)].concat()).collect();
    blobs.extend([bytes(3_000_000, 1), bytes(0, 0), bytes(16 * 1024, 2)]);
    b.set(A, Peer::Serves(b.peer("a", &blobs)));
    let mut list = want(&blobs);
    list.extend(want(&blobs[..3]));
    b.fetcher.fetch(&list, &[A], &|_| ()).await.unwrap();
    for blob in &blobs {
        assert_eq!(&b.own.read(BlobId::of(blob), blob.len() as u64).unwrap(), blob);
    }
    assert!(b.pipes.opened.lock().unwrap().len() <= 4, "streams are used again");
    assert_eq!(b.stats.blobs_fetched.get(), 303);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_provider_takes_over_where_a_liar_was_caught() {
    let b = bench();
    let blobs = vec![bytes(4_000_000, 9)];
    b.set(A, Peer::Lies(b.peer("a", &blobs), 2_000_000));
    b.set(B, Peer::Away);
    b.set(C, Peer::Serves(b.peer("c", &blobs)));
    b.fetcher.fetch(&want(&blobs), &[A, B, C], &|_| ()).await.unwrap();
    assert_eq!(b.own.read(BlobId::of(&blobs[0]), 4_000_000).unwrap(), blobs[0]);
    let moved = b.stats.bytes_fetched.get();
    assert!(moved < 5_000_000, "good pieces of the liar are not fetched again: {moved}");
    assert_eq!(*b.pipes.reported.lock().unwrap(), [A]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_always_fails_at_the_same_place_counts_as_missing() {
    let b = bench();
    let blobs = vec![bytes(3_000_000, 9)];
    let (server, blob) = (b.peer("a", &blobs), want(&blobs)[0]);
    let longer = BlobRef { len: blob.len + 1, ..blob };
    let cases = [
        (A, Peer::Lies(server.clone(), 5000), blob),
        (B, Peer::Dies(server.clone(), 5000), blob),
        (C, Peer::Serves(server.clone()), longer),
    ];
    for (node, peer, blob) in cases {
        b.set(node, peer);
        for n in 1..=bad_copies::FAILURES {
            let e = b.fetcher.fetch(&[blob], &[node], &|_| ()).await.unwrap_err();
            assert_eq!(e.kind == Kind::Absent, n == bad_copies::FAILURES, "{node:?} {n}: {e}");
        }
    }
    // A connection that breaks again and again, but brings something each time.
    let shaky = NodeId([4; 32]);
    b.set(shaky, Peer::Dies(server, 300_000));
    while let Err(e) = b.fetcher.fetch(&[blob], &[shaky], &|_| ()).await {
        assert_eq!(e.kind, Kind::Other, "{e}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_is_told_within_a_file_and_counts_each_byte_once() {
    let (b, blobs) = (bench(), vec![bytes(1000, 1), bytes(3_000_000, 9)]);
    let (server, wanted) = (b.peer("a", &blobs), want(&blobs));
    b.set(A, Peer::Dies(server.clone(), 1_000_000));
    b.set(B, Peer::Serves(server));
    b.fetcher.fetch(&wanted[..1], &[B], &|_| ()).await.unwrap();
    let steps = parking_lot::Mutex::new(Vec::new());
    b.fetcher.fetch(&wanted, &[A, B], &|n| steps.lock().push(n)).await.unwrap();
    let steps = steps.into_inner();
    assert_eq!(steps.iter().sum::<u64>(), 3_001_000);
    assert!(steps.iter().all(|step| *step < 1_500_000), "{steps:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_provider_that_only_points_to_others_lacks_the_blob() {
    let (b, wanted) = (bench(), want(&[bytes(1000, 1)]));
    b.set(A, Peer::Points(B));
    let kind = async |from| b.fetcher.fetch(&wanted, from, &|_| ()).await.unwrap_err().kind;
    assert_eq!([kind(&[A][..]).await, kind(&[A, B][..]).await], [Kind::Absent, Kind::Other]);
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_has_a_blob_that_is_longer_than_any_store_allows() {
    let (b, here) = (bench(), vec![bytes(1000, 1)]);
    b.set(A, Peer::Serves(b.peer("a", &here)));
    let made_up = BlobRef { len: u64::MAX, ..want(&here)[0] };
    let both = [made_up, BlobRef { id: BlobId([1; 32]), ..made_up }];
    assert_eq!(b.fetcher.fetch(&both, &[A, B], &|_| ()).await.unwrap_err().kind, Kind::Absent);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_nobody_has_is_named_and_the_rest_arrives() {
    let b = bench();
    let (here, nowhere) = (vec![bytes(1000, 1)], vec![bytes(1000, 2)]);
    b.set(A, Peer::Serves(b.peer("a", &here)));
    let both = [want(&here), want(&nowhere)].concat();
    let e = b.fetcher.fetch(&both, &[A, B], &|_| ()).await.unwrap_err();
    let first = BlobId::of(&nowhere[0]);
    let told = format!("1 blobs are missing, the first is {first:?}; asked 2 nodes");
    assert!(e.to_string().starts_with(&told), "{e}");
    assert!(b.own.has(BlobId::of(&here[0])));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_who_want_the_same_fetch_it_once() {
    let b = bench();
    let blobs = vec![bytes(2_000_000, 5)];
    b.set(A, Peer::Serves(b.peer("a", &blobs)));
    let list = want(&blobs);
    let none = |_| ();
    let (one, two) =
        tokio::join!(b.fetcher.fetch(&list, &[A], &none), b.fetcher.fetch(&list, &[A], &none));
    one.unwrap();
    two.unwrap();
    assert_eq!(b.stats.blobs_fetched.get(), 1);
}

fn manifest(list: &[u8], count: u32, shared: &[u8], blobs: u32) -> Manifest {
    let file = |b: &[u8]| InFile {
        path: "s".into(),
        blob: BlobId::of(b),
        len: b.len() as u64,
        mode: Default::default(),
        moved: false,
    };
    let step = Step {
        tasks: Generator::Items { list: BlobId::of(list), len: list.len() as u64, count },
        inputs: vec![file(shared)],
        ..Step::new(Program::Function { name: "hash".into(), args: vec![] })
    };
    let spec = JobSpec { steps: vec![step], closure_blobs: blobs, ..JobSpec::default() };
    Manifest {
        owner: A,
        nonce: Nonce::default(),
        created_ms: 0,
        k: 1,
        r: 1,
        replicas: vec![A],
        spec,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closure_is_lists_shared_inputs_and_what_items_name() {
    let b = bench();
    let inputs: Vec<Vec<u8>> = (0..130u8).map(|n| bytes(2000, n)).collect();
    let shared = b"shared".to_vec();
    let mut w = Writer::default();
    for i in &inputs {
        let file = InFile {
            path: "f".into(),
            blob: BlobId::of(i),
            len: i.len() as u64,
            mode: Default::default(),
            moved: false,
        };
        w.push(&Item { values: vec![], inputs: vec![file], ..Item::default() }).unwrap();
    }
    let list = w.finish();
    let all = [inputs.clone(), vec![shared.clone(), list.clone()]].concat();
    b.set(A, Peer::Serves(b.peer("a", &all)));
    let holder = Holder {
        store: b.own.clone(),
        fetcher: b.fetcher.clone(),
        lists: Arc::new(Lists::new(b.own.clone())),
    };
    let m = Arc::new(manifest(&list, 130, &shared, 132));
    let told = Mutex::new(0);
    holder
        .hold_closure(JobId::default(), m.clone(), &[A], &|n| *told.lock().unwrap() = n)
        .await
        .unwrap();
    assert!(all.iter().all(|blob| b.own.has(BlobId::of(blob))));
    assert_eq!(*told.lock().unwrap(), all.iter().map(|b| b.len() as u64).sum::<u64>());
    // Everything is here, so no peer is needed.
    b.set(A, Peer::Away);
    holder.hold_closure(JobId::default(), m, &[A], &|_| ()).await.unwrap();
    let absent = Arc::new(manifest(&list, 130, b"not here", 132));
    assert!(holder.hold_closure(JobId::default(), absent, &[A], &|_| ()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn many_who_want_the_same_large_blob_pass_it_on() {
    let b = bench();
    let blob = bytes(20_000_000, 3);
    let sent = Arc::new(Stats::default());
    let peers: Arc<Mutex<HashMap<NodeId, Peer>>> = Arc::default();
    let node = |id: NodeId, stats: &Arc<Stats>| {
        let own = store(b._dir.path(), &format!("node{}", id.0[0]));
        let server = Server::new(own.clone(), stats.clone(), Arc::new(|_| ()));
        // One of them cannot be reached by the others.
        let peer = if id == B { Peer::Away } else { Peer::Serves(server) };
        peers.lock().unwrap().insert(id, peer);
        let pipes = Pipes { peers: peers.clone(), me: id, ..Pipes::default() };
        (own.clone(), Fetcher::new(own, Arc::new(pipes), stats.clone()))
    };
    node(A, &sent).0.put_bytes(&blob).unwrap();
    let all: Vec<_> = (2..8).map(|n| node(NodeId([n; 32]), &Arc::default())).collect();
    let want = want(std::slice::from_ref(&blob));
    let fetches = all.iter().map(|(_, fetcher)| fetcher.fetch(&want, &[A], &|_| ()));
    for fetched in futures::future::join_all(fetches).await {
        fetched.unwrap();
    }
    assert!(all.iter().all(|(store, _)| store.read(want[0].id, u64::MAX).unwrap() == blob));
    let times = sent.bytes_served.get() as f64 / blob.len() as f64;
    // Six times if nobody passes it on, and twice on a fast machine. On a slow one, the ends of the line ask the source for help after
    // a second. The benchmark `g9` measures how often.
    assert!(times < 5.0, "it was sent {times:.1} times to six nodes");
}

#[tokio::test(flavor = "multi_thread")]
async fn who_has_an_earlier_version_gets_what_has_changed() {
    let old = bytes(9_000_000, 3);
    let mut new = old.clone();
    new.splice(4_000_000..4_000_100, *b"edited");
    for (has_it, damaged) in [(true, false), (true, true), (false, false)] {
        let b = bench();
        let theirs = store(b._dir.path(), "a");
        let (before, after) = (theirs.put_bytes(&old).unwrap(), theirs.put_bytes(&new).unwrap());
        theirs.is_next((after.id, before.id));
        b.set(A, Peer::Serves(Server::new(theirs, b.stats.clone(), Arc::new(|_| ()))));
        if has_it {
            b.own.put_bytes(&old).unwrap();
        }
        if damaged {
            let file = b.own.file(before.id).unwrap().unwrap();
            std::fs::write(file, &old[..6_000_000]).unwrap();
        }
        b.fetcher.fetch(&[after], &[A], &|_| ()).await.unwrap();
        assert_eq!(b.own.read(after.id, after.len).unwrap(), new);
        let (moved, parts) = (b.stats.bytes_fetched.get(), (has_it, damaged));
        let most = if damaged {
            3_500_000
        } else if has_it {
            200_000
        } else {
            9_500_000
        };
        assert!(moved < most, "{moved} {parts:?}");
    }
}
