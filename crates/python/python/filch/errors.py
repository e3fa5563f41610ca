"""What can go wrong, besides the exceptions of your own functions."""

from __future__ import annotations


class FilchError(Exception):
    """The base of all of them."""


class NodeError(FilchError):
    """The node cannot be reached, or refuses."""


class NoSuchJob(NodeError):
    """No node that answers knows the job of a call, or the job has no call of that number."""


class TaskFailed(FilchError):
    """A task ended without a result: its worker crashed, was killed, or ran into its time limit."""


class TaskTimeout(TaskFailed):
    """A task ran into its own time limit. It is no `TimeoutError`: that one says that a result may still come."""


class RemoteTraceback(Exception):
    """The traceback of a remote exception, as text: the cause of what `get` raises."""

    def __init__(self, text: str, call: str = "", node: str = ""):
        super().__init__(text, call, node)
        self.text = text
        #: The call, such as `train(0.1, seed=5)`.
        self.call = call
        #: The name of the machine on which it ran.
        self.node = node

    def __str__(self) -> str:
        return f"\n{self.text.rstrip()}"
