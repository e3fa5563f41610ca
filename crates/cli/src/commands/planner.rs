//! Makes the jobs of a command line: one, or several while its input still arrives.

use bytes::Bytes;
use filch_api::StoredBlob;
use filch_client::{JobBuilder, Parts, Plan, Rows};
use filch_types::BlobId;

use super::job_args::JobArgs;
use super::pipe_args::Stored;
use super::read_ahead::Room;
use super::shell_context;
use super::source_args::SourceArgs;
use crate::context::Context;
use crate::error::Error;
use crate::plan::{
    Chunk, Names, Numbering, PlanError, Portions, Reading, Results, Source, Table, split,
};

/// A command line whose sources are known.
#[derive(Debug, Default)]
pub(crate) struct Planner {
    pub(crate) args: JobArgs,
    /// The command without its values.
    words: Vec<String>,
    sources: Vec<Source>,
    reading: Reading,
    pub(crate) numbering: Numbering,
    /// Pieces of the tasks that were left out, as long as somebody looks at them.
    left_pieces: Vec<BlobId>,
    /// What placeholders could name in the last portion.
    names: Names,
    attended: bool,
    input: Input,
    parts: Parts,
    /// Room of the pieces of the last plan. Whoever prints its results keeps that until then.
    pub(super) room: Vec<Option<Room>>,
}

/// What further jobs are made of.
#[derive(Debug, Default)]
enum Input {
    /// There is no further job.
    #[default]
    Ended,
    /// All sources are read at once.
    Whole,
    /// Values on stdin, and their header if there is one.
    Values(Portions<Vec<u8>>, Vec<u8>),
    Pieces(Portions<Stored>),
}

impl Planner {
    /// Finds the sources of values. With `once`, a command without any is one task; otherwise values come from stdin.
    pub(crate) fn new(args: JobArgs, attended: bool, once: bool) -> Result<Self, Error> {
        let (words, named) = split(args.words.clone());
        args.source.check(&words)?;
        let mut sources = Vec::new();
        if !args.pipe.pipe {
            let outputs =
                if named.is_empty() { args.task.all_options().outputs } else { Vec::new() };
            let output_dir = args.task.whole.output_dir.as_deref();
            sources = args.source.sources(Results { outputs: &outputs, output_dir })?;
            sources.extend(named);
            sources.extend((sources.is_empty() && !once).then(SourceArgs::stdin).transpose()?);
        } else if !named.is_empty() || args.source.has_values() {
            return Err(Error::usage(
                "--pipe gives each task a part of stdin, and no values",
                "leave out `:::` and other sources of values; a file is read with -a FILE",
            ));
        }
        let reading = args.source.reading();
        Ok(Self { args, words, sources, reading, attended, input: Input::Whole, ..Self::default() })
    }

    /// Asks the node for what the plans need, and begins to read a stream. If somebody waits for results, what comes
    /// slowly on stdin makes several jobs, so that tasks start while more still comes.
    pub(crate) async fn start(mut self, cx: &Context) -> Result<Self, Error> {
        if !self.args.dry_run {
            self.args.task.ask(cx).await?;
        }
        if self.args.source.spreads() {
            self.args.task.slots = cx.slots().await?;
        }
        // `--halt` and `{##}` count the tasks of one job.
        let counts = self.args.task.whole.halt.is_some()
            || self.words.iter().any(|word| word.contains("{##}"));
        let portions = self.attended && !self.args.dry_run && !counts;
        if self.args.pipe.pipe {
            // Mistakes in the command are told before anything is sent.
            let piece = StoredBlob { blob: BlobId::default(), len: 0 };
            let table = Table::of_pieces(1, &mut Numbering::default())?;
            self.args.task.plan(self.job(table)?.pieces(vec![piece]))?;
            self.input =
                Input::Pieces(self.args.pipe.stream(cx, &self.args.source, portions).await?);
        } else if let Some(end) = self.reading.streams(&self.sources)
            && portions
            && self.args.source.chunk(1) == Chunk::One
        {
            self.input = Input::Values(Portions::values(std::io::stdin(), end)?, Vec::new());
        }
        Ok(self)
    }

    /// Returns the plan of the next job, if any task is left.
    pub(crate) async fn next(&mut self) -> Result<Option<(Plan, Names)>, Error> {
        loop {
            self.room.clear();
            let mut kept = Vec::new();
            let pieces = match &mut self.input {
                Input::Ended => return Ok(None),
                Input::Whole => {
                    self.input = Input::Ended;
                    return self.plan(Vec::new());
                }
                Input::Pieces(portions) => match portions.next().await? {
                    pieces if pieces.is_empty() => return Ok(None),
                    stored => {
                        let pieces;
                        ((pieces, kept), self.room) = stored.into_iter().unzip();
                        pieces
                    }
                },
                Input::Values(portions, header) => {
                    let values = [header.clone(), portions.next().await?.concat()].concat();
                    if values.len() == header.len() {
                        return Ok(None);
                    }
                    *header = self.reading.header_of(&values).into();
                    self.reading.set_portion(Bytes::from(values));
                    Vec::new()
                }
            };
            // Results of earlier jobs are printed meanwhile.
            let mut planner = std::mem::take(self);
            let planning = tokio::task::spawn_blocking(move || (planner.plan(pieces), planner));
            let planned;
            (planned, *self) = planning.await.map_err(std::io::Error::from)?;
            if let Some((mut plan, names)) = planned? {
                plan.keep(kept.into_iter().flatten());
                if !self.parts.is_empty() || self.has_more() {
                    self.parts.add(&mut plan).map_err(PlanError::from)?;
                }
                return Ok(Some((plan, names)));
            }
        }
    }

    /// Returns true if the command has no values and no pieces, so that it is one task.
    pub(crate) fn is_single(&self) -> bool {
        self.sources.is_empty() && !self.args.pipe.pipe
    }

    /// Returns true if further jobs may follow.
    pub(crate) fn has_more(&self) -> bool {
        match &self.input {
            Input::Ended => false,
            Input::Whole => true,
            Input::Values(portions, _) => portions.has_more(),
            Input::Pieces(portions) => portions.has_more(),
        }
    }

    /// Returns the plan of these pieces, or of the values that the sources have now, unless that has no task.
    pub(crate) fn plan(
        &mut self,
        mut pieces: Vec<StoredBlob>,
    ) -> Result<Option<(Plan, Names)>, Error> {
        let task = &self.args.task;
        let job = if self.sources.is_empty() && pieces.is_empty() {
            task.job(self.words.clone(), None)?
        } else {
            let table = if pieces.is_empty() {
                if self.reading.stdin.is_some() {
                    self.sources.iter_mut().try_for_each(|source| source.load(&self.reading))?;
                }
                let chunk = self.args.source.chunk(task.slots);
                let table = Table::read(&self.sources, &self.reading, chunk, &mut self.numbering)?;
                table.widened_to(&self.names)
            } else {
                let (count, mut number) = (pieces.len(), self.numbering.last);
                pieces.retain(|piece| {
                    number += 1;
                    let is_logged = self.numbering.logged.contains_key(&number);
                    if is_logged && self.numbering.left.is_some() {
                        self.left_pieces.push(piece.blob);
                    }
                    !is_logged
                });
                Table::of_pieces(count, &mut self.numbering)?
            };
            self.names = Names { replace: self.args.source.replaces(), ..table.names.clone() };
            if table.names.tasks == 0 {
                return Ok(None);
            }
            self.job(table)?.pieces(pieces)
        };
        let mut plan = task.plan(job.whole(|spec| spec.attended = self.attended))?;
        if self.are_values_commands() {
            shell_context::set_for_commands(&mut plan);
        }
        Ok(Some((plan, self.names.clone())))
    }

    /// Returns true if there is no command but the values, or only one that runs them as lines of shell.
    fn are_values_commands(&self) -> bool {
        let words: Vec<&str> = self.words.iter().flat_map(|word| word.split(' ')).collect();
        let code = match words.first() {
            Some(&"eval") => 1,
            _ => shell_context::code_at(&words).unwrap_or(0),
        };
        let is_value = |word: &&str| word.trim_matches(['"', '\'']) == "{}";
        self.args.task.options.is_command() && words.get(code).is_none_or(is_value)
    }

    fn job(&self, mut table: Table) -> Result<JobBuilder, Error> {
        table.rows.only_named |= self.words.iter().any(|word| word.contains("{##}"));
        let names = Names { replace: self.args.source.replaces(), ..table.names.clone() };
        Ok(table.add_to(self.args.task.job(self.words.clone(), Some(&names))?))
    }

    /// Returns the tasks that were left out since the last call, and their pieces, to show their commands, also if their files are gone.
    pub(crate) fn left_out(&mut self) -> Option<(Plan, Vec<BlobId>)> {
        let pieces = std::mem::take(&mut self.left_pieces);
        let rows: Rows = self.numbering.left.as_mut().map(std::mem::take)?;
        // The number of tasks for `{##}` is unknown.
        let is_known = rows.count() > 0 && !self.words.iter().any(|word| word.contains("{##}"));
        let chunk = self.args.source.chunk(1);
        let table = Table::of(rows, self.names.columns.clone(), &self.sources, chunk).ok();
        Some((self.job(table.filter(|_| is_known)?).ok()?.command_lines().ok()?, pieces))
    }

    /// Returns why there was no task. As in GNU parallel, that is no error.
    pub(crate) fn why_nothing(&self) -> String {
        let mut names: Vec<String> = self.sources.iter().map(Source::name).collect();
        names.dedup();
        match self.numbering.last {
            0 if names.is_empty() => "stdin has no values: no tasks".to_owned(),
            0 => format!("{} has no values: no tasks", names.join(" ")),
            all => format!("{all} of {all} tasks are in the log: nothing is left to do"),
        }
    }
}
