//! `filch members`.

use clap::Args;
use filch_api::{Admissions, NodeRef};

use crate::context::Context;
use crate::error::Error;
use crate::render::table::table;
use crate::render::words::{age, node, tame};

/// List who belongs to the cluster
///
/// Also machines that are away. `filch nodes` lists what runs now.
#[derive(Debug, Args)]
pub(crate) struct MembersArgs {}

pub(crate) async fn run(_: MembersArgs, cx: &mut Context) -> Result<u8, Error> {
    cx.print(&cx.client.members().await?, text)?;
    Ok(0)
}

/// What a person can do about a member that has other members.
pub(crate) const DISSENT_MEND: &str = "compare `filch members` on both, and remove or add the others on one that you trust; after a theft, also the one that was misled";

/// Returns what is wrong with such a member.
pub(crate) fn dissent(member: &NodeRef) -> String {
    format!(
        "{} has other members than this machine: one of the two trusts a machine that the other has removed",
        node(member)
    )
}

fn text(all: &Admissions) -> String {
    if all.open {
        return "everybody who has the key is a member of this cluster; `filch nodes` lists who is there\n"
            .to_owned();
    }
    let mut rows = vec![["NAME", "SINCE", "LAST SEEN", "LET IN BY"].map(str::to_owned).to_vec()];
    for member in &all.members {
        let seen = match member.seen_ms.map(age) {
            Some(age) if age.starts_with('0') => "now".to_owned(),
            Some(age) => format!("{age} ago"),
            None => "-".to_owned(),
        };
        let may = if member.invites { "" } else { " (may not let others in)" };
        rows.push(vec![
            tame(&member.name, 30),
            format!("{} ago", age(member.since_ms)),
            seen,
            format!("{}{may}", tame(&member.by.name, 30)),
        ]);
    }
    let notes = all.dissenters.iter().map(|one| format!("{}; {DISSENT_MEND}\n", dissent(one)));
    table(&rows) + &notes.collect::<String>()
}
