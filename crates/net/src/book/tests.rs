use super::*;

fn peer(n: u8) -> PeerId {
    libp2p::identity::Keypair::ed25519_from_bytes([n; 32]).unwrap().public().to_peer_id()
}

fn addr(n: u16) -> Multiaddr {
    format!("/ip4/10.0.0.1/tcp/{n}").parse().unwrap()
}

fn second(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// Returns the own id, which is the smallest, and the others in order.
fn ids() -> (PeerId, Vec<PeerId>) {
    let mut all: Vec<PeerId> = (1..=9).map(peer).collect();
    all.sort();
    (all.remove(0), all)
}

fn book(own: PeerId) -> Book {
    Book::new(own, 8, 4, 6, 1)
}

#[test]
fn learned_nodes_are_dialled_once_and_the_smaller_id_goes_first() {
    let (small, others) = ids();
    let large = others[7];
    let t = Instant::now();
    let mut a = book(small);
    assert!(a.learn(large, &[addr(1)], LearntBy::Lan, t));
    assert_eq!(a.due(t), vec![(Target::Peer(large), vec![addr(1)])]);
    assert!(a.due(t + second(100)).is_empty(), "it is being dialled");

    let mut b = book(large);
    b.learn(small, &[addr(1)], LearntBy::Lan, t);
    assert!(b.due(t).is_empty());
    assert_eq!(b.deadline(), Some(t + HEAD_START));
    assert_eq!(b.due(t + HEAD_START).len(), 1);
}

#[test]
fn back_off_doubles_to_a_minute_and_ends_with_a_new_address() {
    let (own, others) = ids();
    let mut now = Instant::now();
    let mut book = book(own);
    book.learn(others[0], &[addr(1)], LearntBy::Member, now);
    let target = Target::Peer(others[0]);
    for round in 0..12u32 {
        assert_eq!(book.due(now).len(), 1, "round {round}");
        book.failed(&target, Failure::Unreachable, now);
        let wait = book.deadline().unwrap() - now;
        let full = RETRY_MAX.min(second(1 << round.min(10)));
        assert!(wait >= full / 2 && wait <= full, "round {round}: {wait:?}");
        now = book.deadline().unwrap();
    }
    book.due(now);
    book.failed(&target, Failure::Unreachable, now);
    assert!(book.learn(others[0], &[addr(2)], LearntBy::Lan, now));
    assert_eq!(book.due(now), vec![(target, vec![addr(1), addr(2)])]);
}

#[test]
fn who_was_refused_is_left_alone_for_long() {
    let (own, others) = ids();
    let now = Instant::now();
    let mut book = book(own);
    book.learn(others[0], &[addr(1)], LearntBy::Lan, now);
    book.due(now);
    book.failed(&Target::Peer(others[0]), Failure::Refused, now);
    assert!(book.deadline().unwrap() - now >= REFUSED_MIN / 2);
    // Neither a new address nor another member's word changes that.
    book.learn(others[0], &[addr(2)], LearntBy::Lan, now);
    book.learn(others[0], &[addr(2)], LearntBy::Member, now);
    assert!(book.deadline().unwrap() - now >= REFUSED_MIN / 2);
}

#[test]
fn a_lost_node_is_redialled_at_once() {
    let (own, others) = ids();
    let now = Instant::now();
    let mut book = book(own);
    book.connected(others[0], Some(&addr(1)), now);
    assert_eq!(book.deadline(), None);
    assert_eq!(book.members().collect::<Vec<_>>(), vec![(&others[0], [addr(1)].as_slice())]);
    book.disconnected(others[0], now);
    assert_eq!(book.due(now + second(1)), vec![(Target::Peer(others[0]), vec![addr(1)])]);
}

#[test]
fn a_seed_is_dialled_until_somebody_answers() {
    let (own, others) = ids();
    let now = Instant::now();
    let mut book = book(own);
    book.seed(addr(1), now);
    assert_eq!(book.due(now), vec![(Target::Seed(addr(1)), vec![addr(1)])]);
    book.failed(&Target::Seed(addr(1)), Failure::Unreachable, now);
    assert_eq!(book.due(now + second(1)).len(), 1);
    book.connected(others[0], Some(&addr(1)), now);
    assert_eq!(book.deadline(), None);
    // The node's own entry decides about dials now.
    book.disconnected(others[0], now);
    assert_eq!(book.due(now + second(1)), vec![(Target::Peer(others[0]), vec![addr(1)])]);
    // Another node at the same address.
    book.answered_by_other(Some(others[0]), others[1], &addr(1), now);
    assert_eq!(book.addresses(&others[0]), &[] as &[Multiaddr]);
    assert_eq!(book.addresses(&others[1]), &[addr(1)]);
    // A stranger may have passed the connection on, so the only address is tried again.
    book.failed(&Target::Peer(others[0]), Failure::Other, now);
    assert_eq!(book.addresses(&others[0]), &[addr(1)]);
}

/// A stranger announced ever new addresses for a member, and passed each connection back before the member could answer.
#[test]
fn a_dial_that_a_wrong_node_has_ended_is_repeated_without_new_addresses() {
    let (own, others) = ids();
    let (member, mut now, mut book) = (others[0], Instant::now(), book(own));
    book.wanted(member, &addr(1), now);
    book.learn(member, &[addr(10), addr(11)], LearntBy::Lan, now);
    let mut dials = Vec::new();
    for made_up in [10, 11] {
        dials.push(book.due(now).remove(0).1);
        book.answered_by_other(Some(member), own, &addr(made_up), now);
        book.failed(&Target::Peer(member), Failure::Other, now);
        book.learn(member, &[addr(made_up + 10)], LearntBy::Lan, now);
        now += 2 * RETRY_MIN;
    }
    dials.push(book.due(now).remove(0).1);
    assert_eq!(dials, [&[addr(1), addr(10), addr(11)][..], &[addr(1), addr(11)], &[addr(1)]]);
    // The member may have moved.
    book.failed(&Target::Peer(member), Failure::Unreachable, now);
    assert!(book.due(now + RETRY_MAX).remove(0).1.contains(&addr(21)));
}

#[test]
fn a_node_whose_addresses_another_one_has_taken_is_dialled_less_and_less() {
    let (own, others) = ids();
    let (gone, start, mut book) = (others[0], Instant::now(), book(own));
    book.learn(gone, &[addr(1), addr(2)], LearntBy::Own, start);
    book.connected(others[1], None, start);
    let mut dials = 0;
    for now in (0..600).map(|n| start + second(n)) {
        for (target, addrs) in book.due(now) {
            book.answered_by_other(Some(gone), others[1], &addrs[0], now);
            book.failed(&target, Failure::Other, now);
            dials += 1;
        }
    }
    assert!((10..60).contains(&dials), "{dials}");
}

#[test]
fn dials_nodes_and_seeds_are_bounded() {
    let (own, others) = ids();
    let now = Instant::now();
    let mut book = book(own);
    for (i, other) in others.iter().enumerate() {
        book.learn(*other, &[addr(i as u16)], LearntBy::Member, now);
    }
    assert_eq!(book.due(now).len(), 4);
    assert_eq!(book.deadline(), None, "the limit of dials is reached");
    // A full book forgets only nodes that are neither connected nor being dialled.
    assert!(book.learn(peer(100), &[addr(1)], LearntBy::Lan, now));
    assert_eq!(book.entries.len(), 8);
    for n in 0..300 {
        book.seed(addr(n), now);
    }
    assert_eq!(book.seeds.len(), MAX_SEEDS);
    // Addresses of one node.
    let many: Vec<Multiaddr> = (0..100).map(addr).collect();
    book.learn(others[0], &many, LearntBy::Own, now);
    assert_eq!(book.addresses(&others[0]).len(), limits::MAX_ADDRS);
}

#[test]
fn a_full_mesh_dials_nobody_but_seeds() {
    let (own, others) = ids();
    let now = Instant::now();
    let mut book = book(own);
    for other in others.iter().take(6) {
        book.connected(*other, Some(&addr(1)), now);
    }
    book.learn(others[7], &[addr(9)], LearntBy::Member, now);
    assert!(book.due(now + second(1)).is_empty());
    assert_eq!(book.deadline(), None);
    book.seed(addr(5), now);
    assert_eq!(book.due(now).len(), 1);
}

#[test]
fn an_address_that_leads_to_this_node_is_dialled_seldom() {
    let (own, _) = ids();
    let now = Instant::now();
    let mut book = book(own);
    assert!(!book.learn(own, &[addr(1)], LearntBy::Member, now));
    book.seed(addr(1), now);
    book.due(now);
    book.failed(&Target::Seed(addr(1)), Failure::Self_, now);
    assert!(book.deadline().is_some_and(|at| at >= now + REFUSED_MIN / 2));
}

#[test]
fn a_flood_on_the_lan_displaces_no_member_and_delays_nobody_who_comes_after_it() {
    let (own, others) = ids();
    let (t, mut book) = (Instant::now(), book(own));
    book.learn(others[0], &[addr(1)], LearntBy::Own, t);
    book.due(t);
    book.failed(&Target::Peer(others[0]), Failure::Unreachable, t);
    for n in 100..200 {
        book.learn(peer(n), &[addr(2)], LearntBy::Lan, t);
    }
    book.learn(others[1], &[addr(3)], LearntBy::Lan, t + second(5));
    let first: Vec<Target> = book.due(t + second(9)).into_iter().map(|(to, _)| to).collect();
    assert_eq!(first[..2], [Target::Peer(others[0]), Target::Peer(others[1])]);
}

#[test]
fn a_new_address_is_tried_however_many_old_ones_there_are_and_displaces_none() {
    let (own, others) = ids();
    let (t, mut book) = (Instant::now(), book(own));
    let old: Vec<Multiaddr> = (1..).take(limits::MAX_ADDRS).map(addr).collect();
    book.learn(others[0], &old, LearntBy::Own, t);
    for n in 100..=200 {
        book.learn(others[0], &[addr(n)], LearntBy::Lan, t);
    }
    let (_, tried) = book.due(t + second(9)).remove(0);
    assert!(tried.contains(&addr(200)) && tried.len() == 2 * old.len());
    assert_eq!(book.addresses(&others[0]), old);
    book.connected(others[0], Some(&addr(200)), t);
    assert_eq!(book.addresses(&others[0])[0], addr(200));
}

#[test]
fn refusals_keep_a_member_away_for_a_minute_at_most() {
    let (own, others) = ids();
    let (t, mut book) = (Instant::now(), book(own));
    book.learn(others[0], &[addr(1)], LearntBy::Own, t);
    for failure in [[Failure::Unreachable; 9], [Failure::Refused; 9]].concat() {
        book.failed(&Target::Peer(others[0]), failure, t);
        assert!(book.deadline().unwrap() <= t + RETRY_MAX);
    }
}
