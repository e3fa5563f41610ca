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
/// Removes a node, as `filch remove` does. Returns what others are told.
fn remove(by: &Members, node: &Members) -> Vec<Certificate> {
    by.decide(id(node), "", Rights::NONE, 0).unwrap()
}
/// Tells `to` all that `from` knows.
fn tell(from: &Members, to: &Members) -> Vec<Certificate> {
    to.take(from.certificates().unwrap())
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
    a.take(b.certificates().unwrap());
    let before = b.to_bytes().unwrap();
    a.decide(id(&b), "b", Rights::NONE, 0).unwrap();
    assert!(!meets(&a, &b) && meets(&a, &d), "whom it has let in stays");
    assert!(meets(&c, &b), "it was away, and has not heard of it");
    c.take(a.certificates().unwrap());
    assert!(!meets(&c, &b) && meets(&c, &d) && c.digest() == a.digest());
    // A copy of its data lets nobody in, not even a new node that it certifies.
    let copy = Members::read(&[2; 32], &before).unwrap();
    let thief = join(&copy, 8, Rights::INVITE);
    copy.take(thief.decide(id(&b), "b", Rights::INVITE, 0).unwrap());
    remove(&copy, &a);
    assert!(!meets(&c, &copy) && !meets(&c, &thief) && meets(&c, &a));
    // Nor does somebody help who was away and still believes it.
    let away = Members::read(&[4; 32], &before).unwrap();
    away.take(copy.certificates().unwrap());
    assert!(c.take(away.certificates().unwrap()).is_empty());
    assert_eq!(c.decide(id(&b), "b", Rights::MEMBER, 0), Err(Refused::Removed));
}

#[test]
fn guests_of_a_removed_node_of_whom_the_remover_knew_nothing_are_out_for_all() {
    let a = founder();
    let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
    a.decide(id(&b), "b", Rights::NONE, 0).unwrap();
    let e = join(&b, 5, Rights::INVITE);
    let f = join(&e, 6, Rights::INVITE);
    assert!(meets(&c, &e) && meets(&c, &f), "it was away");
    c.take(a.certificates().unwrap());
    let d = join(&c, 4, Rights::INVITE);
    for member in [&a, &c, &d] {
        assert!(!meets(member, &e) && !meets(member, &f) && meets(member, &c));
    }
    c.decide(id(&e), "e", Rights::NONE, 0).unwrap();
    assert!(!meets(&c, &f), "it is not signed anew");
    c.decide(id(&f), "f", Rights::MEMBER, 0).unwrap();
    a.take(c.certificates().unwrap());
    assert!(meets(&a, &f) && !meets(&a, &e));
}

#[test]
fn who_removes_its_host_stays() {
    let a = founder();
    let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
    assert!(meets(&b, &c));
    let d = join(&b, 4, Rights::INVITE);
    b.decide(id(&a), "a", Rights::NONE, 0).unwrap();
    c.take(b.certificates().unwrap());
    assert!(meets(&c, &b) && meets(&b, &c) && meets(&c, &d) && !meets(&c, &a));
    d.take(b.certificates().unwrap());
    d.decide(id(&b), "b", Rights::NONE, 0).unwrap();
    c.take(d.certificates().unwrap());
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
                _ => {
                    let new = join(&online[by], 2 + step + 12 * pick(20) as u8, Rights::INVITE);
                    let news = new
                        .certificates()
                        .unwrap()
                        .into_iter()
                        .filter(|c| c.node == id(&new))
                        .collect();
                    online.push(new);
                    news
                }
            };
            online.iter().for_each(|member| drop(member.take(told.clone())));
        }
        let (Some(away), met) = (away, &online[pick(online.len())]) else { continue };
        assert!(meets(&away, met) && meets(met, &away), "seed {seed}");
        away.take(met.certificates().unwrap());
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
    stolen.take(a.certificates().unwrap());
    a.decide(id(&stolen), "", Rights::NONE, 0).unwrap();
    away.take(stolen.decide(id(&b), "", Rights::NONE, 0).unwrap());
    away.decide(id(&stolen), "", Rights::NONE, 0).unwrap();
    a.take(away.certificates().unwrap());
    assert!(meets(&a, &b) && !meets(&a, &stolen));
}

#[test]
fn what_a_member_has_decided_holds_when_it_is_removed_itself() {
    let a = founder();
    let [stolen, away, b] = [2, 3, 4].map(|n| join(&a, n, Rights::INVITE));
    a.take(remove(&b, &stolen));
    remove(&a, &b);
    tell(&a, &away);
    assert!(away.digest() == a.digest() && !meets(&away, &stolen));
}

#[test]
fn what_a_member_shows_puts_out_nobody() {
    let a = founder();
    let (b, c) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
    let away = join(&a, 4, Rights::INVITE);
    b.take(a.certificates().unwrap());
    b.decide(id(&a), "a", Rights::NONE, 0).unwrap();
    // Earlier versions show the removal of their host.
    away.look_at(b.certificates().unwrap().into_iter().filter(|one| one.node != id(&c)).collect());
    assert!(meets(&away, &b) && meets(&away, &c));
}

/// Found with a modified member, which had a made-up guest sign for it, and showed that to one member only.
#[test]
fn nothing_that_a_liar_has_signed_keeps_it_or_its_secret_guests_in() {
    let a = founder();
    let (b, eve) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
    tell(&a, &b);
    let guest = join(&eve, 4, Rights::INVITE);
    let other = join(&guest, 5, Rights::INVITE);
    for signed_for in [&eve, &guest] {
        other.decide(id(signed_for), "", Rights::INVITE, 0).unwrap();
    }
    tell(&other, &b);
    assert!(meets(&b, &other));
    b.take(remove(&a, &eve));
    assert!([&eve, &guest, &other].iter().all(|one| !meets(&b, one) && !meets(&a, one)));
    assert!(dissenters(&a, &b).is_empty(), "it has more certificates, but the same members");
}

/// Returns what `at` finds when it has compared certificates with `other`.
fn dissenters(at: &Members, other: &Members) -> Vec<NodeId> {
    tell(other, at);
    at.note(id(other), Certified { digest: other.digest(), list: other.certificates().unwrap() });
    at.dissenters()
}

#[test]
fn a_member_that_believes_a_thief_is_named_until_it_is_removed() {
    let a = founder();
    let [stolen, victim, misled, away] = [2, 3, 4, 5].map(|n| join(&a, n, Rights::INVITE));
    remove(&a, &stolen);
    let guest = join(&stolen, 6, Rights::INVITE);
    remove(&guest, &victim);
    tell(&guest, &misled);
    assert_eq!(dissenters(&a, &away), []);
    tell(&misled, &away);
    assert_eq!(dissenters(&a, &away), [id(&away)]);
    assert_eq!(dissenters(&away, &a), [id(&a)], "it does not know which of them is misled");
    remove(&a, &away);
    assert_eq!(a.dissenters(), []);
}

#[test]
fn a_removal_lets_nobody_in() {
    let a = founder();
    let (n, stolen) = (join(&a, 2, Rights::INVITE), join(&a, 3, Rights::INVITE));
    let first = join(&stolen, 4, Rights::INVITE);
    let second = join(&first, 5, Rights::INVITE);
    a.take(second.certificates().unwrap());
    for (by, node) in [(&second, &n), (&first, &n), (&stolen, &first)] {
        a.take(remove(by, node));
    }
    let before = a.rights(id(&second));
    remove(&a, &stolen);
    assert_eq!((a.rights(id(&second)), a.guests(id(&stolen))), (before, vec![id(&second)]));
}

#[test]
fn members_stay_when_a_remover_is_removed_by_one_that_has_not_heard_of_that() {
    let a = founder();
    let [b, c, d, e] = [2, 3, 4, 5].map(|n| join(&a, n, Rights::INVITE));
    [&b, &c, &d].iter().for_each(|member| drop(tell(&a, member)));
    d.take(remove(&b, &a));
    d.take(remove(&c, &b));
    assert!([&c, &d, &e].iter().all(|one| meets(&d, one)) && !meets(&d, &a) && !meets(&d, &b));
}

#[test]
fn a_machine_that_is_let_in_twice_keeps_its_removals() {
    let a = founder();
    let [b, stolen] = [2, 3].map(|n| join(&a, n, Rights::INVITE));
    tell(&a, &b);
    let c = join(&b, 4, Rights::INVITE);
    remove(&c, &stolen);
    let given = join(&a, 4, Rights::INVITE).to_bytes().unwrap();
    let merged = Members::merged(&given, &c.to_bytes().unwrap()).unwrap();
    assert!(!meets(&Members::read(&[4; 32], &merged).unwrap(), &stolen));
}

#[test]
fn a_removal_holds_against_an_admission_by_a_member_that_was_apart() {
    let a = founder();
    let b = join(&a, 2, Rights::INVITE);
    let c = join(&a, 3, Rights::MEMBER);
    remove(&a, &c);
    b.decide(id(&c), "c", Rights::INVITE, 0).unwrap();
    tell(&a, &b);
    tell(&b, &a);
    assert!(!meets(&a, &c) && !meets(&b, &c) && a.digest() == b.digest());
}

/// Whichever of the two is the first member, the one that a person trusts can win each machine back as a new node.
#[test]
fn two_that_have_removed_each_other_leave_the_choice_to_a_person() {
    for is_first_trusted in [true, false] {
        let a = founder();
        let [b, loyal, misled] = [2, 3, 4].map(|n| join(&a, n, Rights::INVITE));
        [&b, &loyal].iter().for_each(|member| drop(tell(&a, member)));
        let (trusted, thief) = if is_first_trusted { (&a, &b) } else { (&b, &a) };
        loyal.take(remove(trusted, thief));
        misled.take(remove(thief, trusted));
        tell(&misled, &loyal);
        assert!(meets(&loyal, trusted) && !meets(&loyal, thief) && !meets(&misled, trusted));
        loyal.take(remove(trusted, &misled));
        let back = join(trusted, 5, Rights::INVITE);
        for one in [trusted, &loyal, &back] {
            assert!([trusted, &loyal, &back].iter().all(|other| meets(one, other)));
            assert!(!meets(one, thief) && !meets(one, &misled));
        }
    }
}

/// Members that are apart let nodes in and remove them. Nobody removes one of those that decide, which may be anywhere in the tree.
#[test]
fn decisions_of_members_that_were_apart_give_the_same_members_in_any_order() {
    for seed in 0..200u64 {
        let mut draws =
            (0u64..).map(|n| BlobId::of(&[seed, n].map(u64::to_le_bytes).concat()).0[0]);
        let mut pick = |count: usize| usize::from(draws.next().unwrap()) % count;
        let mut all = vec![founder()];
        for new in 2..8 {
            let new = join(&all[pick(all.len())], new, Rights::INVITE);
            all.iter().for_each(|member| drop(tell(&new, member)));
            all.push(new);
        }
        let deciders = [(); 3].map(|()| all.swap_remove(pick(all.len())));
        let mut removed = Vec::new();
        for new in 8..16 {
            let (by, other) = (&deciders[pick(3)], &all[pick(all.len())]);
            match pick(4) {
                0 => all.push(join(by, new, Rights::INVITE)),
                1 => drop(tell(&deciders[pick(3)], by)),
                _ => removed.push(remove(by, other)[0].node),
            }
        }
        for (from, to) in [(0, 1), (1, 2), (2, 0), (0, 1)] {
            assert!(meets(&deciders[to], &deciders[from]), "seed {seed}");
            tell(&deciders[from], &deciders[to]);
        }
        for by in &deciders {
            for one in all.iter().chain(&deciders) {
                let is_in = by.rights(id(one)) != Some(Rights::NONE);
                assert_eq!(is_in, !removed.contains(&id(one)), "seed {seed}");
            }
        }
    }
}

#[test]
fn a_liar_that_has_used_up_all_room_can_be_removed_and_all_fits_into_a_message() {
    let a = founder();
    let eve = join(&a, 2, Rights::INVITE);
    let mut large = eve.certify(&Table::default(), id(&eve), "", Rights::INVITE, u64::MAX);
    (large.name, large.round) = ("n".repeat(MAX_NAME), u32::MAX);
    let made_up = |n: usize| NodeId(BlobId::of(&n.to_le_bytes()).0);
    {
        let mut table = a.table.write();
        let table = table.as_mut().unwrap();
        for n in 0..2 * MAX_CERTIFICATES {
            table.insert(&Certificate {
                node: made_up(n % MOST),
                by: made_up(n + 1),
                ..large.clone()
            });
        }
        for node in (0..2 * MOST).map(made_up) {
            table.insert(&Certificate { node, rights: Rights::NONE, ..large.clone() });
        }
    }
    assert_eq!(a.decide(id(&node(3)), "", Rights::MEMBER, 0), Err(Refused::TooMany));
    remove(&a, &eve);
    assert!(!meets(&a, &eve) && a.to_bytes().is_some());
}

#[test]
fn a_removal_outlasts_what_others_have_signed_anew_meanwhile() {
    let a = founder();
    let [b, d, x] = [2, 3, 4].map(|n| join(&a, n, Rights::INVITE));
    let c = join(&x, 5, Rights::MEMBER);
    [&a, &b, &d].iter().for_each(|member| drop(member.take(c.certificates().unwrap())));
    d.take(b.decide(id(&x), "x", Rights::NONE, 0).unwrap());
    d.decide(id(&b), "b", Rights::NONE, 0).unwrap();
    d.take(a.decide(id(&c), "c", Rights::NONE, 0).unwrap());
    a.take(d.certificates().unwrap());
    assert!(!meets(&a, &c) && !meets(&d, &c));
}

#[test]
fn nobody_signs_for_itself() {
    let a = founder();
    let b = join(&a, 2, Rights::INVITE);
    assert_eq!(a.take(vec![b.certify(&Table::default(), id(&b), "b", Rights::INVITE, 0)]), []);
}

#[test]
fn all_who_depend_on_a_removed_node_are_named() {
    let a = founder();
    let (eve, _other) = (join(&a, 2, Rights::INVITE), join(&a, 5, Rights::INVITE));
    let guest = join(&eve, 3, Rights::INVITE);
    let next = join(&guest, 4, Rights::MEMBER);
    tell(&next, &a);
    remove(&a, &eve);
    let named = a.guests(id(&eve));
    assert!(named.len() == 2 && named.contains(&id(&guest)) && named.contains(&id(&next)));
}

#[test]
fn a_changed_certificate_is_worth_nothing() {
    let a = founder();
    let b = join(&a, 2, Rights::MEMBER);
    let mut shown = a.certificates().unwrap();
    shown.iter_mut().for_each(|c| (c.rights, c.round) = (Rights::INVITE, 7));
    assert!(a.take(shown.clone()).is_empty() && b.take(shown).is_empty());
    assert!(codec::encode(&vec![a.shown().remove(0); MAX_PATH], MAX_SHOWN).is_ok());
}
