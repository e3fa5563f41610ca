//! Files that a job keeps on this machine, for the nodes that ask for one of them.

use filch_client::api::{SubmitLine, SubmitRequest};
use filch_client::types::manifest::{Program, Step};
use filch_client::types::{JobId, JobSpec, Mode};
use filch_client::{Client, ClientError};

use crate::input;

/// Moves files into the store of the node, and returns a job that has them as inputs. `files` are pairs of a name and an absolute path.
pub async fn keep(
    client: &Client,
    name: String,
    files: Vec<(String, String)>,
) -> Result<JobId, ClientError> {
    let mut step = Step::new(Program::Function { name: "noop".into(), args: Vec::new() });
    for (place, path) in files {
        let file = crate::store_long(client, path).await?;
        step.inputs.push(input(place, file.blob, file.len, Mode::PLAIN));
    }
    // Its only task makes a node fetch all of them, so it runs here if it can.
    let here = client.node().await?.name;
    if client.nodes().await?.nodes.iter().any(|node| node.name == here && crate::takes(node)) {
        step.nodes.on.push(here);
    }
    let spec = JobSpec { name, steps: vec![step], ..JobSpec::default() };
    let (nonce, umask) = (filch_client::nonce()?, Mode::from(0o022));
    let request = SubmitRequest {
        nonce,
        spec,
        deliver_to: None,
        umask,
        read_ms: None,
        elsewhere: false,
        copies: Some(1),
    };
    let mut submission = client.submit(&request.into()).await?;
    loop {
        if let SubmitLine::Accepted { job, .. } = submission.next().await? {
            return Ok(job);
        }
    }
}
