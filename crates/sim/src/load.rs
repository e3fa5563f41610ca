//! Conversion of planned jobs into specifications that a client could submit.

use filch_functions::Kinds;
use filch_types::manifest::{Edge, Generator, InFile, JobSpec, Program, Step, TaskLimits};
use filch_types::template::Template;
use filch_types::{BlobId, BlobRef, Nonce};

use crate::known::Known;
use crate::options::{JobPlan, StepPlan, Work};

/// Name of the function that simulated nodes offer.
pub const FUNCTION: &str = "work";

/// Name of the divisible function that simulated nodes offer.
pub const DIVISIBLE: &str = "uts";

/// Returns the nonce of planned job `n`.
pub fn nonce(seed: u64, n: usize) -> Nonce {
    let mut out = [0; 16];
    out[..8].copy_from_slice(&seed.to_le_bytes());
    out[8..].copy_from_slice(&(n as u64).to_le_bytes());
    Nonce(out)
}

fn blob(seed: u64, what: &str, job: usize, step: usize, n: usize) -> BlobId {
    BlobId::of(format!("{seed} {what} {job} {step} {n}").as_bytes())
}

/// Returns the program of a job's tasks.
fn program(work: &Work) -> Program {
    let Some(tree) = &work.tree else {
        return Program::Function { name: FUNCTION.into(), args: Vec::new() };
    };
    let reduce = Kinds::builtin().get(DIVISIBLE).map(|k| k.reduce()).unwrap_or_default();
    Program::Divisible { name: DIVISIBLE.into(), args: vec![Template::literal(tree)], reduce }
}

fn step(seed: u64, job: usize, g: usize, plan: &StepPlan, work: &Work, known: &mut Known) -> Step {
    let tasks = match plan.item_bytes {
        Some(bytes) => {
            let list = blob(seed, "list", job, g, 0);
            let items = (0..plan.tasks as usize)
                .map(|i| BlobRef { id: blob(seed, "item", job, g, i), len: bytes })
                .collect();
            known.lists.insert(list, items);
            Generator::Items { list, len: u64::from(plan.tasks) * 48, count: plan.tasks }
        }
        None if plan.tasks == 1 => Generator::Once,
        None => Generator::Array { first: 0, step: 1, count: plan.tasks },
    };
    let inputs = plan.inputs.iter().enumerate().map(|(n, &len)| InFile {
        path: format!("in{n}"),
        blob: blob(seed, "input", job, g, n),
        len,
        mode: Default::default(),
        moved: false,
    });
    // Workers with GPUs or licences have turns, in which other jobs wait.
    let is_scarce = plan.resources.gpu_percent > 0 || !plan.resources.named.is_empty();
    let program = if is_scarce && (job + g) % 3 != 2 {
        Program::Worker { argv: vec![FUNCTION.into()], args: Vec::new() }
    } else {
        program(work)
    };
    Step {
        name: format!("g{g}"),
        tasks,
        inputs: inputs.collect(),
        limits: TaskLimits { speculate: work.speculate, ..TaskLimits::default() },
        retries: plan.retries,
        resources: plan.resources.clone(),
        needs: plan
            .needs
            .iter()
            .map(|&(step, kind)| Edge { step, kind, files: work.fed })
            .collect(),
        ..Step::new(program)
    }
}

/// Returns the specification of planned job `n`, and its input blobs with their lengths.
pub fn spec(seed: u64, n: usize, plan: &JobPlan, known: &mut Known) -> (JobSpec, Vec<BlobRef>) {
    let steps: Vec<Step> = plan
        .steps
        .iter()
        .enumerate()
        .map(|(g, p)| step(seed, n, g, p, &plan.work, known))
        .collect();
    let mut blobs = std::collections::BTreeSet::new();
    for g in &steps {
        blobs.extend(g.inputs.iter().map(InFile::content));
        if let Some(list) = g.tasks.list() {
            blobs.insert(list);
            blobs.extend(known.lists.get(&list.id).into_iter().flatten().copied());
        }
    }
    let spec = JobSpec {
        name: format!("job-{n}"),
        attended: plan.attended,
        steps,
        closure_bytes: blobs.iter().map(|b| b.len).sum(),
        closure_blobs: blobs.len() as u32,
        ..JobSpec::default()
    };
    (spec, blobs.into_iter().collect())
}
