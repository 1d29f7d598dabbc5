"""Prints the position of each event on stdin, or why the SDK rejects it."""

import sys

from cloudevents.core.exceptions import BaseCloudEventException
from cloudevents.core.formats.json import JSONFormat
from cloudevents.v1.http import from_json

for line in sys.stdin.buffer:
    try:
        from_json(line)
        print(JSONFormat().read(None, line).get_extension("position"))
    except (BaseCloudEventException, ValueError) as error:
        print(repr(error))
