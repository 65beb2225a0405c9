/**
 * Client of the built-in Raft control store. Implements the `Control` interface and connects on first use.
 */
import { assert } from '#lib/assert.ts'
import { faultCode } from '#lib/fault.ts'
import type { Control, Read } from '#control/control.ts'
import { Finder, type FinderParts, type Whom } from './finder.ts'
import { BATCH_WRITES_MAX, LONG_POLL_MS } from './limits.ts'
import type { ControlCall } from './connections.ts'
import { type Answers, checkRequest, type Command, type Outcome, type Request } from './requests.ts'
import { type Patience, retry, whileWatching } from './retry.ts'
import { createSession, type SessionEngine, unlessFull } from './session.ts'

export interface ControlClient extends Control {
  /**
   * Sends an administrative request to the leader. Every such request is safe to repeat.
   *
   * @throws Fault control/members, control/unavailable
   */
  steer<R extends Request & { kind: 'members' | 'changeMembers' | 'transfer' | 'snapshot' }>(
    request: R,
  ): Promise<Answers[R['kind']]>
}

/**
 * Creates a client of the built-in control store. It discovers the members from the seeds in
 * `options.addresses` on first use, and retries each call until `options.timeoutMs` has passed.
 */
export function openControlClient(
  options: Patience & { readonly addresses: readonly string[]; readonly call: ControlCall },
  parts: FinderParts,
): ControlClient {
  const finder = new Finder(options.addresses, options.call, parts)
  const inSession = createSession(options, engineOf(finder), parts)
  let atLeast = 0
  const seen = <T extends object>(answer: T): T => {
    if ('revision' in answer) atLeast = Math.max(atLeast, answer.revision as number)
    return answer
  }
  const run = async (command: Command) => seen(unlessFull(await inSession(command)))
  const ask = async <R extends Request>(whom: Whom, request: R, waitMs = 0): Promise<Answers[R['kind']]> => {
    checkRequest(request)
    return seen(await retry(options, parts, (timeoutMs) => finder.ask(whom, request, timeoutMs + waitMs)))
  }
  const poll = (whom: Whom, prefix: string, after: number) =>
    ask(whom, { kind: 'changes', prefix, after }, LONG_POLL_MS)
  return {
    get: async (key, read = 'linearizable') =>
      (await ask(readerOf(read), { kind: 'get', key, read, atLeast })).item ?? undefined,
    list: (prefix, read = 'linearizable') => ask(readerOf(read), { kind: 'list', prefix, read, atLeast }),
    write: (puts, guards = []) => run({ kind: 'write', puts, guards }),
    grant: async (ttlMs) => ({ id: String(idOf(await run({ kind: 'grant', ttlMs }))), ttlMs }),
    // A renewal is safe to run twice, so it bypasses the session, where it would queue behind writes that an
    // overloaded leader rejects.
    async renew(lease) {
      const [outcome] = await ask('leader', { kind: 'run', commands: [{ kind: 'renew', lease }] })
      return seen(outcome as Outcome).kind === 'done'
    },
    revoke: async (lease) => void (await run({ kind: 'revoke', lease })),
    async *watch(prefix, from, signal) {
      for (let after = from; !signal.aborted; ) {
        const polling = poll('follower', prefix, after).catch((thrown: unknown) => {
          // A follower that has just started or installed a snapshot has a shorter history than the others.
          if (faultCode(thrown) !== 'control/too-old' || signal.aborted) throw thrown
          return poll('leader', prefix, after)
        })
        const page = await whileWatching(polling, signal)
        if (page === undefined) continue
        after = page.revision
        if (page.changes.length > 0) yield page.changes
      }
    },
    steer: (request) => ask('leader', request),
    close: () => finder.lines.close(),
  }
}

function engineOf(finder: Finder): SessionEngine {
  return {
    batchMax: BATCH_WRITES_MAX,
    open: async (timeoutMs) =>
      idOf((await finder.ask('leader', { kind: 'run', commands: [{ kind: 'open' }] }, timeoutMs))[0]),
    run: (run, timeoutMs) => finder.ask('leader', run, timeoutMs),
  }
}

function readerOf(read: Read): Whom {
  return read === 'linearizable' || read === 'lease' ? 'leader' : 'follower'
}

function idOf(outcome: Outcome | undefined): number {
  assert(
    outcome?.kind === 'done' && outcome.id !== undefined,
    'creating a lease or session must return its id',
  )
  return outcome.id
}
