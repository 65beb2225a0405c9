/**
 * Client sessions, which give writes exactly-once semantics on both Raft and etcd.
 *
 * A client has one request in flight, tagged with its session's next sequence number. Writes that arrive
 * meanwhile are queued and sent as a batch. For a repeated number the store returns the cached response.
 */
import { Fault, faultCode } from '#base/lib/fault.ts'
import { CALLS_IN_FLIGHT_MAX, controlLimits } from './limits.ts'
import { commandSize, checkCommand, type Command, type Outcome, type RunRequest } from './requests.ts'
import { type RetryTimeouts, retry, type RetryDeps } from './retry.ts'

/** The backend's side of a session. Each call is a single attempt, without retries. */
export interface SessionEngine {
  readonly batchMax: number
  open(timeoutMs: number): Promise<number>
  /** Runs a batch of commands. @throws Fault control/session if the store has dropped the session */
  run(run: Required<RunRequest>, timeoutMs: number): Promise<readonly Outcome[]>
}

interface PendingCommand extends PromiseWithResolvers<Outcome> {
  readonly command: Command
  readonly deadlineMs: number
}

/**
 * A session that was idle for longer is replaced, because the store may have dropped it. If the client
 * discovered that only on a retry, it could not determine whether the write had run.
 */
const IDLE_MAX_MS = 60_000

export function createSession(
  timeouts: RetryTimeouts,
  engine: SessionEngine,
  deps: RetryDeps,
): (command: Command) => Promise<Outcome> {
  const { clock } = deps
  const queue: PendingCommand[] = []
  let session: { readonly id: number; number: number; usedMs: number } | undefined
  let isSending = false

  return async (command) => {
    checkCommand(command)
    if (queue.length >= CALLS_IN_FLIGHT_MAX)
      throw new Fault('control/busy', 'too many pending writes in this client')
    const one = {
      ...Promise.withResolvers<Outcome>(),
      command,
      deadlineMs: clock.nowMs() + timeouts.timeoutMs,
    }
    queue.push(one)
    if (!isSending) void sendAll()
    return one.promise
  }

  async function sendAll(): Promise<void> {
    isSending = true
    while (queue.length > 0) {
      const batch = queue.splice(0, batchLength(queue, engine.batchMax))
      try {
        const outcomes = await send(
          batch.map(({ command }) => command),
          (batch.at(-1) as PendingCommand).deadlineMs,
        )
        for (const [i, one] of batch.entries()) one.resolve(outcomes[i] as Outcome)
      } catch (error) {
        for (const one of batch) one.reject(error)
      }
    }
    isSending = false
  }

  function send(commands: readonly Command[], deadlineMs: number): Promise<readonly Outcome[]> {
    if (session !== undefined && clock.nowMs() - session.usedMs > IDLE_MAX_MS) session = undefined
    if (session !== undefined) session.number++
    let mayHaveRun = false
    return retry({ ...timeouts, timeoutMs: deadlineMs - clock.nowMs() }, deps, async (timeoutMs) => {
      session ??= { id: await engine.open(timeoutMs), number: 1, usedMs: 0 }
      session.usedMs = clock.nowMs()
      try {
        return await engine.run(
          { kind: 'run', commands, session: { id: session.id, number: session.number } },
          timeoutMs,
        )
      } catch (cause) {
        // etcd checks its quota before it looks at the session.
        if (mayHaveRun && faultCode(cause) === 'control/full')
          throw new Fault('control/unavailable', 'the store became full during a write', {}, { cause })
        if (faultCode(cause) !== 'control/session') {
          mayHaveRun = true
          throw cause
        }
        session = undefined
        if (!mayHaveRun) throw new Fault('control/busy', 'the session has ended', {}, { cause })
        throw new Fault(
          'control/unavailable',
          'the session ended during a write: read the key to see its outcome',
          {},
          { cause },
        )
      }
    })
  }
}

function batchLength(queue: readonly PendingCommand[], batchMax: number): number {
  let characters = 0
  const over = queue.findIndex(({ command }, i) => {
    characters += commandSize(command)
    return i === batchMax || characters > controlLimits.controlValueMax.value
  })
  return over < 0 ? queue.length : over
}

/** Returns the outcome unless the store was full. @throws Fault control/full */
export function throwIfFull(outcome: Outcome): Exclude<Outcome, { kind: 'full' }> {
  if (outcome.kind !== 'full') return outcome
  throw new Fault('control/full', 'the control store is full: delete keys or revoke leases')
}
