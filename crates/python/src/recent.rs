//! Large files that calls have got a moment ago. To ask the node about such a file takes longer than the rest of a call.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use filch_client::api::files::IngestedFile;
use filch_client::{Client, ClientError};

use crate::lock;

/// Time for which an answer of the node counts. It keeps the file for minutes.
const VALID: Duration = Duration::from_millis(200);

/// Device, inode, length and time of the last change of a file.
type Version = (u64, u64, u64, i64, i64);

/// What the node has said of files that it would not read again, and when.
#[derive(Default)]
pub struct RecentFiles(Mutex<HashMap<Version, (IngestedFile, Instant)>>);

impl RecentFiles {
    /// Puts the files at these absolute paths into the store of the node, unless all of them have just got there.
    pub async fn ingest(
        &self,
        client: &Client,
        paths: &[String],
    ) -> Result<Vec<IngestedFile>, ClientError> {
        let versions: Vec<_> = paths.iter().map(|path| version(path)).collect();
        if let Some(known) = self.find(&versions) {
            return Ok(known);
        }
        let (mut ingest, mut files) = (client.ingest(paths), Vec::new());
        for (path, before) in paths.iter().zip(versions) {
            let Some(file) = ingest.next().await? else { break };
            if let Some(same) = before.filter(|_| file.is_remembered && version(path) == before) {
                lock(&self.0).insert(same, (file, Instant::now()));
            }
            files.push(file);
        }
        Ok(files)
    }

    fn find(&self, versions: &[Option<Version>]) -> Option<Vec<IngestedFile>> {
        let mut known = lock(&self.0);
        known.retain(|_, (_, since)| since.elapsed() < VALID);
        versions.iter().map(|version| Some(known.get(version.as_ref()?)?.0)).collect()
    }
}

fn version(path: &str) -> Option<Version> {
    let meta = std::fs::metadata(path).ok()?;
    Some((meta.dev(), meta.ino(), meta.len(), meta.ctime(), meta.ctime_nsec()))
}
