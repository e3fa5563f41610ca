//! Functions of a program that embeds a node.

use filch_api::{Data, NodeInfo};
use serde_json::json;

use crate::api::job;
use crate::world::{config, start};

pub async fn an_embedding_program_adds_functions() {
    let dir = tempfile::tempdir().unwrap();
    let mut own = config(dir.path(), "a", &[]);
    own.registry.register("shout", |cx| Ok(cx.args().join(" ").to_uppercase().into_bytes()));
    own.functions = Some(vec!["shout".into(), "noop".into()]);
    let node = start(own).await;
    let info: NodeInfo = node.api.get("/v1/node").await;
    let capabilities: Vec<_> =
        info.capabilities.iter().filter(|o| !o.starts_with("python")).collect();
    assert_eq!(capabilities[..3], ["command", "handler:noop", "handler:shout"]);
    let step = json!({ "name": "main", "program": { "function": { "name": "shout", "args": ["hello", "cluster"] } } });
    let (id, _) = node.api.submit(&job(1, step)).await;
    let (results, _) = node.api.results(id, "follow=true").await;
    assert_eq!(results[0].stdout.kept, Data::Text("HELLO CLUSTER".into()));
    node.end().await;
}
