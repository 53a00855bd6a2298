"""Stands in for your broker's client. It reads `ID TIME BODY` lines and prints `ID ACTION DELAY` lines."""

import asyncio
import logging
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import datetime

from warifu import Disposition

MESSAGE_BYTES_MAX = 1 << 20

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Message:
    id: str
    time: datetime  # of its creation, and the same on every delivery
    body: bytes


async def receive() -> AsyncIterator[Message]:
    lines = asyncio.StreamReader(MESSAGE_BYTES_MAX)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        try:
            event_id, time, body = line.rstrip(b"\n").split(b" ", 2)
            yield Message(event_id.decode(), datetime.fromisoformat(time.decode()), body)
        except ValueError:
            log.error("skipped a line that is not `ID TIME BODY`")


def settle(message: Message, disposition: Disposition) -> None:
    print(message.id, disposition.action, disposition.delay, flush=True)
