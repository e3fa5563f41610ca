"""The standard library's own tests of `concurrent.futures`, with `filch.Executor` in the place of its executors.

They come with Python (Debian: libpython3-testsuite). Only how the executor is made differs. Left out:

- test_interpreter_shutdown, test_submit_after_interpreter_shutdown, test_hang_gh83386 import the executor by name from `concurrent.futures`.
"""

import unittest
from concurrent import futures

import filch

try:
    from test import test_concurrent_futures as standard
except ImportError:
    standard = None

LEFT_OUT = {"test_interpreter_shutdown", "test_submit_after_interpreter_shutdown", "test_hang_gh83386"}


def load_tests(loader, tests, pattern):
    suite = unittest.TestSuite()
    if standard is None or not hasattr(standard, "ExecutorTest"):
        print("SKIP test_standard_library: this Python comes without its tests of concurrent.futures")
        return suite

    class Mixin(standard.ExecutorMixin):
        executor_type = filch.Executor

        def setUp(self):
            super().setUp()
            if isinstance(self, standard.WaitTests):
                # They take a call for quicker than a sleep, so the workers must have imported its module.
                futures.wait([self.executor.submit(standard.sleep_and_raise, 0.1) for _ in range(self.worker_count)])

    for tests in ("ExecutorTest", "ExecutorShutdownTest", "WaitTests", "AsCompletedTests"):
        case = type(f"Filch{tests}", (Mixin, getattr(standard, tests), unittest.TestCase), {})
        for name in loader.getTestCaseNames(case):
            if name not in LEFT_OUT:
                suite.addTest(case(name))
    return suite
