//! Tests of whole nodes that run in this process, on loopback and in temporary directories. They
//! use the HTTP API.

mod api;
mod world;

use std::future::Future;

use libtest_mimic::{Arguments, Failed, Trial};

mod functions;
mod jobs;
mod lives;
mod member;
mod refusals;

fn trial<F, Fut>(name: &str, test: F) -> Trial
where
    F: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = ()> + Send + 'static,
{
    Trial::test(name, move || {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.map_err(|e| Failed::from(e.to_string()))?;
        runtime.block_on(async {
            // A test that makes no progress fails.
            let limit = std::time::Duration::from_secs(300);
            tokio::time::timeout(limit, test())
                .await
                .map_err(|_| Failed::from("no end within five minutes"))
        })
    })
}

/// Makes a test of each function, with its name.
macro_rules! trials {
    ($($module:ident::$test:ident,)*) => {
        vec![$(trial(stringify!($test), $module::$test)),*]
    };
}

fn main() -> std::process::ExitCode {
    if std::env::args().nth(1).as_deref() == Some("__spawner") {
        filch_node::spawner_main();
    }
    let mut arguments = Arguments::from_args();
    // Every test runs several nodes.
    arguments.test_threads.get_or_insert(4);
    let trials = trials![
        jobs::ordered_results_continue_behind_a_cursor,
        jobs::results_come_without_their_files_for_who_prefers_that,
        jobs::the_result_of_one_task_does_not_wait_for_the_others,
        jobs::ordered_results_go_on_behind_tasks_without_one,
        jobs::a_cancelled_job_accounts_for_every_task,
        functions::an_embedding_program_adds_functions,
        lives::a_restart_keeps_everything,
        lives::delivery_goes_on_after_a_restart,
        lives::a_damaged_blob_index_is_made_again,
        lives::damaged_results_come_back_from_the_other_node,
        lives::what_nobody_reads_is_looked_at,
        lives::a_ledger_with_a_rotten_row_loses_that_row_only,
        lives::a_start_removes_blobs_of_deleted_jobs_only,
        lives::a_store_without_its_ledger_is_another_one,
        member::a_member_cannot_slip_its_job_in_as_a_retry,
        member::a_member_removes_only_what_went_along,
        member::a_hidden_directory_that_no_replica_has_noticed_is_not_written,
        member::a_member_turns_no_file_into_a_directory_and_leaves_empty_ones,
        member::an_output_that_is_gone_before_it_is_recorded_is_no_full_disk,
        member::a_modified_member_writes_only_what_a_job_declares,
        refusals::bad_requests_are_problems,
        refusals::blobs_and_files_go_in_and_out,
    ];
    libtest_mimic::run(&arguments, trials).exit_code()
}
