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
  /** Maximum number of commands in one request. */
  readonly batchMax: number
  /** Creates a session and returns its id. */
  open(timeoutMs: number): Promise<number>
  /** Runs a batch of commands. @throws Fault control/session if the store has dropped the session */
  run(run: Required<RunRequest>, timeoutMs: number): Promise<readonly Outcome[]>
}

interface PendingCommand extends PromiseWithResolvers<Outcome> {
  readonly command: Command
  readonly deadlineMs: number
}

/**
 * Idle time after which a session is replaced, because the store may have dropped it. If the client
 * discovered that only on a retry, it could not determine whether the write had run.
 */
const IDLE_MAX_MS = 60_000

/** Returns a function that runs a command at most once, in call order, and resolves to its outcome. */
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

    const pending = {
      ...Promise.withResolvers<Outcome>(),
      command,
      deadlineMs: clock.nowMs() + timeouts.timeoutMs,
    }
    queue.push(pending)
    if (!isSending) void sendAll()
    return pending.promise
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
        for (const [i, pending] of batch.entries()) pending.resolve(outcomes[i] as Outcome)
      } catch (error) {
        for (const pending of batch) pending.reject(error)
      }
    }
    isSending = false
  }

  /** Sends one batch under the next sequence number, and retries it until the deadline. */
  function send(commands: readonly Command[], deadlineMs: number): Promise<readonly Outcome[]> {
    if (session !== undefined && clock.nowMs() - session.usedMs > IDLE_MAX_MS) session = undefined
    if (session !== undefined) session.number++

    // True once an attempt has failed with an unknown outcome.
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
        // Report an unknown outcome if an earlier attempt may have run, because etcd checks its quota before
        // it looks up the session's cached outcome.
        if (mayHaveRun && faultCode(cause) === 'control/full')
          throw new Fault('control/unavailable', 'the store became full during a write', {}, { cause })

        if (faultCode(cause) !== 'control/session') {
          mayHaveRun = true
          throw cause
        }

        // The store has dropped the session. Retry in a new one, unless an earlier attempt may have run.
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

/** Returns how many commands from the front of the queue fit into one request. */
function batchLength(queue: readonly PendingCommand[], batchMax: number): number {
  let characters = 0
  const firstExcluded = queue.findIndex(({ command }, i) => {
    characters += commandSize(command)
    return i === batchMax || characters > controlLimits.controlValueMax.value
  })
  return firstExcluded < 0 ? queue.length : firstExcluded
}

/** Returns the outcome unless the store was full. @throws Fault control/full */
export function throwIfFull(outcome: Outcome): Exclude<Outcome, { kind: 'full' }> {
  if (outcome.kind !== 'full') return outcome
  throw new Fault('control/full', 'the control store is full: delete keys or revoke leases')
}
