"""Runs the test cases of the package `eventsourcing` for stores over its adapter for UmaDB, and the example of UmaDB's
documentation for tracking, against the empty store at UMADB_URI."""

import os
import sys
import unittest
from uuid import uuid4

from eventsourcing.dcb.tests import DcbRecorderTestCase
from eventsourcing.tests.persistence import AggregateRecorderTestCase, ApplicationRecorderTestCase
from eventsourcing_umadb.recorders import UmaDbAggregateRecorder, UmaDbApplicationRecorder, UmaDbDcbRecorder
from umadb import AppendCondition, Client, Event, IntegrityError, Query, QueryItem, ServingStatus, TrackingInfo

URI = os.environ["UMADB_URI"]


def head():
    return Client(URI).head() or 0


class Application(ApplicationRecorderTestCase):
    """The first test expects an empty store."""

    def create_recorder(self):
        return UmaDbApplicationRecorder(Client(URI))

    def test_concurrent_no_conflicts(self):
        super().test_concurrent_no_conflicts(initial_position=head())

    def test_insert_subscribe(self):
        super().optional_test_insert_subscribe(initial_position=head())


class Aggregate(AggregateRecorderTestCase):
    recorder_supports_idempotent_appends = True

    def create_recorder(self):
        return UmaDbAggregateRecorder(Client(URI))


class Dcb(DcbRecorderTestCase):
    def test_append_read(self):
        self._test_append_read(UmaDbDcbRecorder(Client(URI)), initial_position=head())

    def test_append_subscribe(self):
        self._test_append_subscribe(UmaDbDcbRecorder(Client(URI)), initial_position=head())


class Tracking(unittest.TestCase):
    def test_a_retry_is_answered_as_the_first_time_and_another_event_conflicts(self):
        client, tag = Client(URI), f"course={uuid4()}"
        boundary = Query(items=[QueryItem(types=["example"], tags=[tag])])
        reading = client.read(query=boundary)
        self.assertEqual([], list(reading))
        condition = AppendCondition(fail_if_events_match=boundary, after=reading.head())
        event = Event(event_type="example", tags=[tag], data=b"Hello, world!", uuid=uuid4())
        source, upstream = f"upstream-{tag}", TrackingInfo(f"upstream-{tag}", 1)
        self.assertIsNone(client.get_tracking_info(source))
        position = client.append([event], condition=condition, tracking_info=upstream)
        self.assertEqual(position, client.append([event], condition=condition, tracking_info=upstream))
        self.assertEqual(1, client.get_tracking_info(source))
        other = Event(event_type="example", tags=[tag], data=b"", uuid=uuid4())
        with self.assertRaises(IntegrityError):
            client.append([other], condition=condition)
        with self.assertRaises(IntegrityError):
            client.append([other], tracking_info=upstream)
        client.append([], tracking_info=TrackingInfo(source, 5))
        self.assertEqual(5, client.get_tracking_info(source))
        reading = client.read(backwards=True, limit=2)
        self.assertEqual(list(reading)[-1].position, reading.head())
        self.assertEqual(ServingStatus.SERVING, client.check_health("umadb.v1.DCB"))


if __name__ == "__main__":
    first = [Application("test_insert_select")]
    rest = [test for case in (Application, Aggregate, Dcb, Tracking) for test in unittest.defaultTestLoader.loadTestsFromTestCase(case)]
    tests = unittest.TestSuite(first + [test for test in rest if test.id() != first[0].id()])
    sys.exit(not unittest.TextTestRunner(verbosity=2).run(tests).wasSuccessful())
