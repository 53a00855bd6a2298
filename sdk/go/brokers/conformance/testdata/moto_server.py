"""Serves moto's SQS emulation, with three corrections, on the port in the argument.

SQS delivers a FIFO group in order, and a message in flight blocks the later ones:
https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/FIFO-queues-understanding-logic.html
Moto redelivers the last message of an expired batch first, and can give one
group to two waiting receivers. Here, a message in flight does not block earlier
ones that are visible again, which is the harder case for a consumer.

Moto also receives and deletes without a lock, so concurrent requests can lose
a message or restore a deleted one.

SQS counts attributes towards the size of a message, and moto does not.
"""

import functools
import logging
import sys

from moto.core import responses
from moto.moto_server.werkzeug_app import create_backend_app
from moto.sqs import models
from moto.sqs.exceptions import InvalidParameterValue
from moto.sqs.models import Queue, SQSBackend
from werkzeug.serving import run_simple

visible_messages = Queue.messages.fget
send_message = SQSBackend.send_message


def deliverable_messages(queue):
    if not queue.fifo_queue:
        return visible_messages(queue)
    blocked_groups, messages = set(), []
    for message in queue._messages:
        if not message.visible or message.delayed:
            blocked_groups.add(message.group_id)
        elif message.group_id not in blocked_groups:
            messages.append(message)
    return messages


def locked(operation):
    def run(backend, queue_name, *args, **kwargs):
        # A long poll releases this condition's lock while it waits.
        condition = backend.get_queue(queue_name)._messages_lock
        with condition:
            result = operation(backend, queue_name, *args, **kwargs)
            condition.notify_all()
            return result

    return run


def send_within_limit(backend, queue_name, body, message_attributes=None, **kwargs):
    parts = [body]
    for name, attribute in (message_attributes or {}).items():
        parts += [name, *filter(None, attribute.values())]
    limit = int(backend.get_queue(queue_name).maximum_message_size)
    if sum(len(p.encode() if isinstance(p, str) else p) for p in parts) > limit:
        raise InvalidParameterValue(f"Message must be shorter than {limit} bytes.")
    return send_message(backend, queue_name, body, message_attributes, **kwargs)


SQSBackend.send_message = send_within_limit
Queue.messages = property(deliverable_messages)
Queue.pending_message_groups = property(lambda _: set())  # disables moto's group lock
Queue.approximate_number_of_messages = property(lambda q: len(visible_messages(q)))
for name in ("receive_message", "delete_message", "change_message_visibility"):
    setattr(SQSBackend, name, locked(getattr(SQSBackend, name)))

# Moto spends half of each request on these pure functions, on choosing a service and on logging.
models.camelcase_to_underscores = functools.cache(models.camelcase_to_underscores)
responses.method_names_from_class = functools.cache(responses.method_names_from_class)
logging.getLogger("werkzeug").setLevel(logging.WARNING)
run_simple("127.0.0.1", int(sys.argv[1]), create_backend_app("sqs"), threaded=True)
