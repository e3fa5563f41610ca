//! Calls a function of the cluster: passes it a file, asks for the state of the call, and prints
//! the result.
//!
//! ```console
//! $ filch up --detach
//! $ cargo run -p filch-client --example call -- README.md
//! ```

// An example may print.
#![allow(clippy::print_stdout, clippy::print_stderr)]

use std::time::Duration;

use filch_client::{Client, JobBuilder};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let file = std::env::args().nth(1).ok_or("usage: call FILE")?;
    let client = Client::discover()?;

    // Submit a call: `hash` is available on every node and returns the BLAKE3 hash of each of its
    // input files.
    let no_arguments: [&str; 0] = [];
    let call = JobBuilder::function("hash", no_arguments)
        .input_as(&file, "file")
        .retries(2)
        .timeout(Duration::from_secs(60))
        .submit(&client)
        .await?;

    // The state is available right after the submit and at any later time, from any process that
    // knows the id.
    let (state, counts) = call.state().await?;
    eprintln!("job {} is {}: {counts:?}", call.id().short(), state.word());
    let holders = call.accepted().await?;
    eprintln!("held by {}", holders.iter().map(|n| n.name.as_str()).collect::<Vec<_>>().join(", "));

    // The result is what the function returned, or an error with the reason.
    let hash = String::from_utf8(call.result().await?)?;
    println!("{}", hash.trim_end());
    call.delete().await?;
    Ok(())
}
