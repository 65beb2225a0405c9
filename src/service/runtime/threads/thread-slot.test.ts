import assert from 'node:assert/strict'
import test from 'node:test'
import { Fault, toFaultCode } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import { openScope } from '#base/lib/scope.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { RestartPolicy } from '#base/lib/restart-policy.ts'
import { THREAD_RESTART, openThreadSlot } from './thread-slot.ts'
import type { Thread } from '#service/runtime/threads/worker.ts'

const FIRST_PAUSE_MS = 50
const MAX = replicaRpcLimits.threadRestartsMax.value

/** Creates a fake thread that exits when the test makes it. */
function thread() {
  const ended = Promise.withResolvers<void>()
  const exited = Promise.withResolvers<void>()
  ended.promise.catch(() => {})
  const one: Thread = {
    started: Promise.resolve(),
    stopped: ended.promise,
    exited: exited.promise,
    send: () => {},
    stop: () => {},
    kill: () => {},
  }
  return {
    one,
    fail(reason: string, code = 'thread/failed') {
      ended.reject(new Fault(toFaultCode(code), reason))
      exited.resolve()
    },
    end() {
      ended.resolve()
      exited.resolve()
    },
  }
}

async function setup(restartsMax: number = MAX) {
  const clock = createVirtualClock()
  const scope = openScope('test')
  const threads: ReturnType<typeof thread>[] = []
  let startFailures = 0
  const start = async (): Promise<Thread> => {
    if (startFailures-- > 0) throw new Fault('thread/failed', 'it does not start')
    const next = thread()
    threads.push(next)
    return next.one
  }
  const restarts = new RestartPolicy(THREAD_RESTART)
  const slot = await openThreadSlot('rpc', start, { clock, log: silent, restarts, restartsMax }, scope)
  const last = () => threads.at(-1) as ReturnType<typeof thread>
  return {
    clock,
    scope,
    slot,
    threads,
    last,
    /** Closing the scope stops the current thread. */
    close() {
      for (const { end } of threads) end()
      return scope.close()
    },
    failStarts: (times: number) => void (startFailures = times),
  }
}

test('a thread slot restarts a failed thread with exponential backoff', async () => {
  const { clock, close, slot, threads, last } = await setup()
  for (let pauseMs = FIRST_PAUSE_MS, times = 1; times <= MAX; times++, pauseMs *= 2) {
    last().fail('out of memory')
    await clock.advance(pauseMs - 1)
    assert.equal(threads.length, times)
    await clock.advance(1)
    assert.equal(threads.length, times + 1)
    assert.equal(slot.thread(), last().one)
  }
  await close()
})

test('a thread slot fails its scope after too many failures in a row, ignoring older ones', async () => {
  const { clock, close, scope, last } = await setup()
  for (let times = 0; times < MAX; times++) {
    last().fail('early')
    await clock.advance(5_000)
  }
  await clock.advance(60_000)
  for (let times = 0; times < MAX; times++) {
    last().fail('late')
    await clock.advance(5_000)
  }
  assert.ok(!scope.signal.aborted)
  last().fail('the last')
  await clock.advance(0)
  await assert.rejects(scope.failed, /6 threads failed in a row; last error: the last/)
  await assert.rejects(close())
})

test('a thread slot fails its scope immediately on an error that a restart would repeat', async () => {
  const { clock, close, scope, threads, last } = await setup()
  last().fail('127.0.0.1:8556 is taken', 'net/port-in-use')
  await clock.advance(10_000)
  assert.equal(threads.length, 1)
  await assert.rejects(scope.failed, /8556 is taken/)
  await assert.rejects(close())
})

test('a thread slot retries a failed start and counts it as a failure', async () => {
  const { clock, close, slot, last, threads, failStarts } = await setup()
  failStarts(2)
  last().fail('once')
  await clock.advance(FIRST_PAUSE_MS * (1 + 2 + 4))
  assert.equal(threads.length, 2)
  assert.equal(slot.thread(), last().one)
  await close()
})

test('a thread slot does not restart a thread that was stopped', async () => {
  const { clock, close, threads, last } = await setup()
  last().end()
  await clock.advance(1_000)
  assert.equal(threads.length, 1)
  await close()
})

test('a thread slot without a limit allows any number of restarts and caps the delay', async () => {
  const { clock, close, threads, last } = await setup(Number.POSITIVE_INFINITY)
  for (let times = 0; times < 3 * MAX; times++) {
    last().fail('out of memory')
    await clock.advance(FIRST_PAUSE_MS * 2 ** MAX)
  }
  assert.equal(threads.length, 3 * MAX + 1)
  await close()
})
