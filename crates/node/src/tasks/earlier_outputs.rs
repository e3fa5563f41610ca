//! Output files of tasks that later tasks of the same job get as inputs. Only their names are found
//! here: in the results that this node has, or those of a node that keeps the job.

use filch_core::view::Winner;
use filch_types::look::{FILES_BYTES, Question, Seen};
use filch_types::ranges::Range;
use filch_types::result::OutFile;
use filch_types::{Content, JobId, NodeId, limits, paths};

use crate::delivery::collect::{self, Left};
use crate::store::result_batches::ResultBatches;
use crate::tasks::live_output;
use crate::tools::Tools;

/// Output file of an earlier task, with the index of the task.
pub type Earlier = (u32, OutFile);

/// Maximum number of runs of results that one answer looks at.
const RUNS: usize = 1024;

/// Returns the output files of `tasks` from the first one on, as far as their results are here
/// and fit into one answer.
pub async fn known(tools: &Tools, job: JobId, tasks: Range) -> Seen {
    let Ok(mut winners) = tools.driver.read(move |n| n.winners(job, tasks, RUNS)).await else {
        return Seen::Not;
    };
    let next = ready(tasks, &winners);
    winners.retain(|w| w.tasks.lo < next);
    let result_batches = tools.result_batches.clone();
    let read = tokio::task::spawn_blocking(move || page(&result_batches, job, &winners, next));
    match read.await {
        Ok(Ok((files, next))) if next > tasks.lo => Seen::Files { files, next },
        _ => Seen::Not,
    }
}

/// Returns the output files of all `tasks`, which have succeeded. Asks the nodes in `from` for
/// what is not known here.
pub async fn find(
    tools: &Tools,
    job: JobId,
    tasks: Range,
    from: &[NodeId],
) -> Result<Vec<Earlier>, String> {
    let mut all: Vec<Earlier> = Vec::new();
    let mut rest = tasks;
    while !rest.is_empty() {
        let (files, next) = match known(tools, job, rest).await {
            Seen::Files { files, next } => (files, next),
            _ => ask(tools, job, rest, from).await?,
        };
        all.extend(files);
        rest.lo = next;
        if all.len() > limits::MAX_TREE {
            let most = limits::MAX_TREE;
            return Err(format!("earlier tasks left more than {most} files for one task"));
        }
    }
    Ok(all)
}

async fn ask(
    tools: &Tools,
    job: JobId,
    tasks: Range,
    from: &[NodeId],
) -> Result<(Vec<Earlier>, u32), String> {
    for node in from {
        let Ok(stream) = tools.net.open_output(*node).await else { continue };
        let mut stream = live_output::patient(stream);
        let answer = live_output::exchange(&mut stream, &Question::Files { job, tasks }).await;
        if let Ok(Some(Seen::Files { files, next })) = answer
            && is_valid(tasks, &files, next)
        {
            return Ok((files, next));
        }
    }
    Err(format!("no node that can be reached has the result of task {}", tasks.lo))
}

/// Returns the end of the tasks that have succeeded without a gap, from the first one on.
fn ready(tasks: Range, winners: &[Winner]) -> u32 {
    let mut next = tasks.lo;
    for w in winners {
        if !w.success || w.tasks.lo > next {
            break;
        }
        next = w.tasks.hi;
    }
    next.min(tasks.hi)
}

/// Reads files until the answer is full. Returns them with the first task that is left out.
fn page(
    result_batches: &ResultBatches,
    job: JobId,
    winners: &[Winner],
    end: u32,
) -> Result<(Vec<Earlier>, u32), String> {
    let (mut all, mut bytes): (Vec<Earlier>, usize) = (Vec::new(), 0);
    for winner in winners.iter().filter(|winner| winner.success) {
        for Left { task, file, .. } in
            collect::files(result_batches, job, std::slice::from_ref(winner))?
        {
            if bytes >= FILES_BYTES && all.last().is_some_and(|(last, _)| *last != task) {
                return Ok((all, task));
            }
            let inline = if let Content::Inline(bytes) = &file.content { bytes.len() } else { 48 };
            bytes += file.path.len() + inline + 16;
            all.push((task, file));
        }
    }
    Ok((all, end))
}

/// Returns whether an answer of a peer is possible.
fn is_valid(asked: Range, files: &[(u32, OutFile)], next: u32) -> bool {
    let covered = Range::new(asked.lo, next);
    asked.lo < next
        && next <= asked.hi
        && files.is_sorted_by_key(|(task, _)| *task)
        && files
            .iter()
            .all(|(task, f)| (covered.lo..covered.hi).contains(task) && paths::is_place(&f.path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_are_ready_up_to_the_first_gap_or_failure() {
        let winner = |lo, hi, success| Winner {
            tasks: Range::new(lo, hi),
            result_batch: Default::default(),
            attempt: 1,
            success,
            is_final: false,
        };
        let all = Range::new(2, 9);
        for (winners, next) in [
            (vec![], 2),
            (vec![winner(3, 9, true)], 2),
            (vec![winner(2, 5, true), winner(5, 6, false)], 5),
            (vec![winner(2, 5, true), winner(6, 9, true)], 5),
            (vec![winner(2, 5, true), winner(5, 9, true)], 9),
        ] {
            assert_eq!(ready(all, &winners), next, "{winners:?}");
        }
    }

    #[test]
    fn answers_about_other_tasks_or_places_are_refused() {
        let file = |path: &str| OutFile {
            path: path.into(),
            mode: filch_types::Mode::PLAIN,
            content: Content::default(),
        };
        let asked = Range::new(3, 6);
        assert!(is_valid(asked, &[(3, file("a")), (4, file("b/"))], 5));
        for (files, next) in [
            (vec![], 3),
            (vec![], 7),
            (vec![(5, file("a"))], 5),
            (vec![(2, file("a"))], 5),
            (vec![(3, file("../a"))], 5),
            (vec![(4, file("a")), (3, file("b"))], 5),
        ] {
            assert!(!is_valid(asked, &files, next), "{files:?} {next}");
        }
    }
}
