use super::*;

fn node(n: u8) -> Members {
    Members::open(&[n; 32])
}
fn id(members: &Members) -> NodeId {
    members.keys.id()
}
/// Lets `new` in, as `filch add` does.
fn join(by: &Members, new: u8, rights: Rights) -> Members {
    let id = id(&node(new));
    by.decide(id, &format!("node {new}"), rights, 0).unwrap();
    Members::read(&[new; 32], &by.to_bytes().unwrap()).unwrap()
}
/// Returns what `at` decides about a node that comes with what it shows.
fn meets(at: &Members, other: &Members) -> bool {
    at.look_at(other.shown());
    at.rights(id(other)).is_some_and(|rights| rights.include(Rights::MEMBER))
}
fn founder() -> Members {
    let a = node(1);
    a.found("a", 0);
    a
}

#[test]
fn every_wrong_bit_in_the_saved_certificates_is_noticed() {
    let saved = founder().to_bytes().unwrap();
    for at in 0..saved.len() {
        let mut damaged = saved.clone();
        damaged[at] ^= 1;
        assert!(Members::read(&[1; 32], &damaged).is_err(), "byte {at}");
    }
}

#[test]
fn who_was_let_in_by_a_member_is_one_for_everybody() {
    let a = founder();
    let b = join(&a, 2, Rights::INVITE);
    let c = join(&a, 3, Rights::MEMBER);
    // Nobody has told `c` of `b` and `d`.
    let d = join(&b, 4, Rights::MEMBER);
    assert!(meets(&c, &d) && meets(&d, &c) && meets(&a, &d));
    // Without the right to invite, a certificate is worth nothing.
    assert_eq!(c.decide(id(&node(5)), "e", Rights::MEMBER, 0).unwrap_err(), Refused::NoRight);
    let own = node(3);
    own.found("c", 0);
    own.decide(id(&node(5)), "e", Rights::MEMBER, 0).unwrap();
    let e = Members::read(&[5; 32], &own.to_bytes().unwrap()).unwrap();
    assert!(!meets(&a, &e), "it comes from another cluster");
    assert!(meets(&node(9), &e), "an open cluster asks for no certificate");
}

#[test]
fn who_was_put_out_stays_out_with_everything_that_it_had() {
    let a = founder();
    let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
    let d = join(&b, 4, Rights::INVITE);
    a.take(b.all().unwrap());
    let before = b.to_bytes().unwrap();
    a.decide(id(&b), "b", Rights::NONE, 0).unwrap();
    assert!(!meets(&a, &b) && meets(&a, &d), "whom it has let in stays");
    assert!(meets(&c, &b), "it was away, and has not heard of it");
    c.take(a.all().unwrap());
    assert!(!meets(&c, &b) && meets(&c, &d) && c.digest() == a.digest());
    // A copy of its data lets nobody in, not even a new node that it certifies.
    let copy = Members::read(&[2; 32], &before).unwrap();
    let thief = join(&copy, 8, Rights::INVITE);
    for _ in 0..5 {
        copy.decide(id(&b), "b", Rights::INVITE, 0).unwrap();
        copy.decide(id(&a), "a", Rights::NONE, 0).unwrap();
    }
    assert!(!meets(&c, &copy) && !meets(&c, &thief) && meets(&c, &a));
    // Nor does somebody help who was away and still believes it.
    let away = Members::read(&[4; 32], &before).unwrap();
    away.take(copy.all().unwrap());
    assert!(c.take(away.all().unwrap()).is_empty());
    // Somebody can let it in again.
    c.decide(id(&b), "b", Rights::MEMBER, 0).unwrap();
    assert_eq!(a.take(c.all().unwrap()).len(), 1);
    assert!(meets(&a, &b));
}

#[test]
fn guests_of_a_removed_node_of_whom_the_remover_knew_nothing_are_out_for_all() {
    let a = founder();
    let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
    a.decide(id(&b), "b", Rights::NONE, 0).unwrap();
    let e = join(&b, 5, Rights::INVITE);
    let f = join(&e, 6, Rights::INVITE);
    assert!(meets(&c, &e) && meets(&c, &f), "it was away");
    c.take(a.all().unwrap());
    let d = join(&c, 4, Rights::INVITE);
    for member in [&a, &c, &d] {
        assert!(!meets(member, &e) && !meets(member, &f) && meets(member, &c));
    }
    c.decide(id(&e), "e", Rights::NONE, 0).unwrap();
    assert!(!meets(&c, &f), "it is not signed anew");
    c.decide(id(&f), "f", Rights::MEMBER, 0).unwrap();
    a.take(c.all().unwrap());
    assert!(meets(&a, &f) && !meets(&a, &e));
}

#[test]
fn who_removes_its_host_stays() {
    let a = founder();
    let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
    assert!(meets(&b, &c));
    let d = join(&b, 4, Rights::INVITE);
    b.decide(id(&a), "a", Rights::NONE, 0).unwrap();
    c.take(b.all().unwrap());
    assert!(meets(&c, &b) && meets(&b, &c) && meets(&c, &d) && !meets(&c, &a));
    d.take(b.all().unwrap());
    d.decide(id(&b), "b", Rights::NONE, 0).unwrap();
    c.take(d.all().unwrap());
    assert!(meets(&c, &d) && meets(&d, &c) && !meets(&c, &b) && !meets(&c, &a));
}

#[test]
fn a_member_that_was_away_learns_all_from_whichever_it_meets() {
    for seed in 0..300u64 {
        let mut draws =
            (0u64..).map(|n| BlobId::of(&[seed, n].map(u64::to_le_bytes).concat()).0[0]);
        let mut pick = |count: usize| usize::from(draws.next().unwrap()) % count;
        let (mut online, mut away, mut out) = (vec![founder()], None, Vec::new());
        for step in 0..12 {
            let by = pick(online.len());
            let other = Some(pick(online.len())).filter(|other| *other != by);
            let told = match (pick(5), other) {
                (0, Some(other)) if away.is_none() => {
                    away = Some(online.remove(other));
                    continue;
                }
                (1 | 2, Some(other)) => {
                    let news = online[by].decide(id(&online[other]), "", Rights::NONE, 0).unwrap();
                    out.push(online.remove(other));
                    news
                }
                (3, _) if !out.is_empty() => {
                    let back = out.swap_remove(pick(out.len()));
                    let news = online[by].decide(id(&back), "", Rights::INVITE, 0).unwrap();
                    let all = online[by].to_bytes().unwrap();
                    online.push(Members {
                        keys: back.keys,
                        ..Members::read(&[0; 32], &all).unwrap()
                    });
                    news
                }
                _ => {
                    let new = join(&online[by], 2 + step + 12 * pick(20) as u8, Rights::INVITE);
                    let news =
                        new.all().unwrap().into_iter().filter(|c| c.node == id(&new)).collect();
                    online.push(new);
                    news
                }
            };
            online.iter().for_each(|member| drop(member.take(told.clone())));
        }
        let (Some(away), met) = (away, &online[pick(online.len())]) else { continue };
        assert!(meets(&away, met) && meets(met, &away), "seed {seed}");
        away.take(met.history().unwrap());
        assert!(
            online.iter().all(|one| one.digest() == away.digest() && meets(&away, one)),
            "seed {seed}"
        );
        assert!(out.iter().all(|one| !meets(&away, one)), "seed {seed}");
    }
}

#[test]
fn whom_a_thief_has_put_out_stays_for_those_who_knew_of_the_theft() {
    let a = founder();
    let [stolen, b, away] = [2, 3, 4].map(|n| join(&a, n, Rights::INVITE));
    stolen.take(a.history().unwrap());
    a.decide(id(&stolen), "", Rights::NONE, 0).unwrap();
    away.take(stolen.decide(id(&b), "", Rights::NONE, 0).unwrap());
    away.decide(id(&stolen), "", Rights::NONE, 0).unwrap();
    a.take(away.history().unwrap());
    assert!(meets(&a, &b) && !meets(&a, &stolen));
}

#[test]
fn what_a_member_has_decided_holds_when_it_comes_back_with_fewer_rights() {
    let a = founder();
    let [stolen, away, b] = [2, 3, 4].map(|n| join(&a, n, Rights::INVITE));
    a.take(b.decide(id(&stolen), "", Rights::NONE, 0).unwrap());
    for rights in [Rights::NONE, Rights::MEMBER] {
        a.decide(id(&b), "", rights, 0).unwrap();
    }
    away.take(a.history().unwrap());
    assert!(away.digest() == a.digest() && !meets(&away, &stolen));
}

#[test]
fn what_a_member_shows_puts_out_nobody() {
    let a = founder();
    let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
    let away = join(&a, 4, Rights::INVITE);
    b.take(a.history().unwrap());
    b.decide(id(&a), "a", Rights::NONE, 0).unwrap();
    // Earlier versions show the removal of their host.
    away.look_at(b.all().unwrap().into_iter().filter(|one| one.node != id(&c)).collect());
    assert!(meets(&away, &b) && meets(&away, &c));
}

#[test]
fn each_removal_counts_and_no_admission() {
    let a = founder();
    let b = join(&a, 2, Rights::INVITE);
    let guest = join(&b, 3, Rights::INVITE);
    a.take(b.history().unwrap());
    let removals = || a.all().unwrap().iter().map(Certificate::removals).sum::<u64>();
    for (node, rights) in
        [(&b, Rights::NONE), (&guest, Rights::NONE), (&b, Rights::MEMBER), (&b, Rights::NONE)]
    {
        let before = removals();
        a.decide(id(node), "", rights, 0).unwrap();
        assert_eq!(removals() > before, rights == Rights::NONE);
    }
}

/// Found with a modified member, which had a made-up guest sign later certificates for it, and showed them to one member only.
#[test]
fn who_gets_around_its_removal_is_out_for_good() {
    for round in [2, 1 + REMOVAL_LEAD, 2 + REMOVAL_LEAD, u32::MAX] {
        let is_later = round > 1 + REMOVAL_LEAD;
        let a = founder();
        let (b, eve) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
        b.take(a.history().unwrap());
        let guest = join(&eve, 4, Rights::INVITE);
        b.take(guest.history().unwrap());
        b.take(vec![guest.sign(id(&eve), "eve", round, Rights::INVITE, 0)]);
        let removal = a.decide(id(&eve), "eve", Rights::NONE, 0).unwrap();
        b.take(removal.clone());
        assert_eq!(meets(&b, &eve), is_later);
        let against = b.against_removals(id(&a), &removal);
        assert_eq!(a.take(against.clone()), []);
        b.take(a.insist(&against));
        assert!(!meets(&b, &eve) && !meets(&b, &guest) && a.insist(&against).is_empty());
        let again = b.decide(id(&eve), "eve", Rights::MEMBER, 0);
        assert_eq!(again.err(), is_later.then_some(Refused::ForGood));
    }
}

#[test]
fn whom_another_member_lets_in_again_is_a_member_for_its_remover() {
    let a = founder();
    let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::MEMBER));
    let removal = a.decide(id(&c), "c", Rights::NONE, 0).unwrap();
    b.take(a.history().unwrap());
    // The remover has not heard of this one.
    let d = join(&b, 4, Rights::INVITE);
    d.decide(id(&c), "c", Rights::MEMBER, 0).unwrap();
    let against = d.against_removals(id(&a), &removal);
    a.take(against.clone());
    assert!(a.insist(&against).is_empty() && meets(&a, &c));
}

#[test]
fn a_removal_outlasts_what_others_have_signed_anew_meanwhile() {
    let a = founder();
    let [b, d, x] = [2, 3, 4].map(|n| join(&a, n, Rights::INVITE));
    let c = join(&x, 5, Rights::MEMBER);
    [&a, &b, &d].iter().for_each(|member| drop(member.take(c.history().unwrap())));
    d.take(b.decide(id(&x), "x", Rights::NONE, 0).unwrap());
    d.decide(id(&b), "b", Rights::NONE, 0).unwrap();
    d.take(a.decide(id(&c), "c", Rights::NONE, 0).unwrap());
    a.take(d.history().unwrap());
    assert!(!meets(&a, &c) && !meets(&d, &c));
}

#[test]
fn nobody_signs_for_itself() {
    let a = founder();
    let b = join(&a, 2, Rights::INVITE);
    assert_eq!(a.take(b.decide(id(&b), "b", Rights::INVITE, 0).unwrap()), []);
}

#[test]
fn guests_that_sign_for_each_other_are_named_when_their_host_goes() {
    let a = founder();
    let eve = join(&a, 2, Rights::INVITE);
    let guest = join(&eve, 3, Rights::INVITE);
    let other = join(&guest, 4, Rights::INVITE);
    other.decide(id(&guest), "guest", Rights::INVITE, 0).unwrap();
    a.take(other.history().unwrap());
    let news = a.decide(id(&eve), "eve", Rights::NONE, 0).unwrap();
    assert_eq!(Vec::from_iter(news.iter().map(|c| c.node)), [id(&eve), id(&guest)]);
}

#[test]
fn a_changed_certificate_is_worth_nothing() {
    let a = founder();
    let b = join(&a, 2, Rights::MEMBER);
    let mut shown = a.all().unwrap();
    shown.iter_mut().for_each(|c| (c.rights, c.round) = (Rights::INVITE, 7));
    assert!(a.take(shown.clone()).is_empty() && b.take(shown).is_empty());
    assert!(codec::encode(&vec![a.shown().remove(0); MAX_PATH], MAX_SHOWN).is_ok());
}
