/**
 * Client sessions, which give writes exactly-once semantics on both Raft and etcd.
 *
 * A client has one request in flight, tagged with its session's next sequence number. Writes that arrive
 * meanwhile are queued and sent as a batch. For a repeated number the store returns the cached response.
 */
import { Fault, faultCode } from '#lib/fault.ts'
import { CALLS_IN_FLIGHT_MAX, controlLimits } from './limits.ts'
import { charactersOf, checkCommand, type Command, type Outcome, type Run } from './requests.ts'
import { type Patience, retry, type RetryParts } from './retry.ts'

/** The backend's side of a session. Each call is a single attempt, without retries. */
export interface SessionEngine {
  readonly batchMax: number
  open(timeoutMs: number): Promise<number>
  /** Runs a batch of commands. @throws Fault control/session if the store has dropped the session */
  run(run: Required<Run>, timeoutMs: number): Promise<readonly Outcome[]>
}

interface Waiting extends PromiseWithResolvers<Outcome> {
  readonly command: Command
  readonly deadlineMs: number
}

/**
 * A session that was idle for longer is replaced, because the store may have dropped it. If the client
 * discovered that only on a retry, it could not determine whether the write had run.
 */
const IDLE_MAX_MS = 60_000

export function createSession(
  patience: Patience,
  engine: SessionEngine,
  parts: RetryParts,
): (command: Command) => Promise<Outcome> {
  const { clock } = parts
  const waiting: Waiting[] = []
  let session: { readonly id: number; number: number; usedMs: number } | undefined
  let isSending = false

  return async (command) => {
    checkCommand(command)
    if (waiting.length >= CALLS_IN_FLIGHT_MAX)
      throw new Fault('control/busy', 'too many pending writes in this client')
    const one = {
      ...Promise.withResolvers<Outcome>(),
      command,
      deadlineMs: clock.nowMs() + patience.timeoutMs,
    }
    waiting.push(one)
    if (!isSending) void sendAll()
    return one.promise
  }

  async function sendAll(): Promise<void> {
    isSending = true
    while (waiting.length > 0) {
      const batch = waiting.splice(0, batchLength(waiting, engine.batchMax))
      try {
        const outcomes = await send(
          batch.map(({ command }) => command),
          (batch.at(-1) as Waiting).deadlineMs,
        )
        for (const [i, one] of batch.entries()) one.resolve(outcomes[i] as Outcome)
      } catch (thrown) {
        for (const one of batch) one.reject(thrown)
      }
    }
    isSending = false
  }

  function send(commands: readonly Command[], deadlineMs: number): Promise<readonly Outcome[]> {
    if (session !== undefined && clock.nowMs() - session.usedMs > IDLE_MAX_MS) session = undefined
    if (session !== undefined) session.number++
    let mayHaveRun = false
    return retry({ ...patience, timeoutMs: deadlineMs - clock.nowMs() }, parts, async (timeoutMs) => {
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

function batchLength(waiting: readonly Waiting[], batchMax: number): number {
  let characters = 0
  const over = waiting.findIndex(({ command }, i) => {
    characters += charactersOf(command)
    return i === batchMax || characters > controlLimits.controlValueMax.value
  })
  return over < 0 ? waiting.length : over
}

/** Returns the outcome unless the store was full. @throws Fault control/full */
export function unlessFull(outcome: Outcome): Exclude<Outcome, { kind: 'full' }> {
  if (outcome.kind !== 'full') return outcome
  throw new Fault(
    'control/full',
    'the control store is full: delete keys, revoke leases, or raise --control-max-size',
  )
}
