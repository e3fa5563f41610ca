//! Requests to shut the node down, from a signal or from the API, and the time that running tasks
//! still get.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// State of the shutdown.
#[derive(Clone)]
pub struct Down {
    /// Time that running tasks get from the last change on; `None` until the first request.
    grace: watch::Sender<Option<Duration>>,
    usual: Duration,
}

impl Down {
    /// Makes the state of a node that nobody has asked to shut down. Running tasks get `usual`
    /// unless a request names another time.
    pub fn new(usual: Duration) -> Self {
        Self { grace: watch::Sender::new(None), usual }
    }

    /// Asks the node to shut down. Running tasks get `grace` from now on. Without it, a second request changes nothing.
    pub fn ask(&self, grace: Option<Duration>) {
        self.grace.send_if_modified(|old| {
            let is_new = grace.is_some() || old.is_none();
            *old = grace.or(*old).or(Some(self.usual));
            is_new
        });
    }

    /// Returns true if the node was asked to shut down.
    pub fn asked(&self) -> bool {
        self.grace.borrow().is_some()
    }

    /// Waits until the node is asked to shut down.
    pub async fn wait(&self) {
        let _ = self.grace.subscribe().wait_for(Option::is_some).await;
    }

    /// Waits until the time for running tasks is over. It counts from the call, or from a later request that names one.
    pub async fn grace_ends(&self) {
        self.wait().await;
        let mut changes = self.grace.subscribe();
        loop {
            let grace = changes.borrow_and_update().unwrap_or_default();
            if timeout(grace, changes.changed()).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds that tasks get if a second request comes 4 s after the first.
    async fn seconds(first: Option<u64>, second: Option<u64>) -> u64 {
        let (down, began) = (Down::new(Duration::from_secs(10)), tokio::time::Instant::now());
        down.ask(first.map(Duration::from_secs));
        let again = async {
            tokio::time::sleep(Duration::from_secs(4)).await;
            down.ask(second.map(Duration::from_secs));
        };
        tokio::join!(down.grace_ends(), again);
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_request_that_names_a_time_moves_the_end() {
        assert_eq!(seconds(None, None).await, 10);
        assert_eq!(seconds(Some(3600), None).await, 3600);
        assert_eq!(seconds(None, Some(3600)).await, 3604);
        assert_eq!(seconds(Some(3600), Some(0)).await, 4);
    }
}
