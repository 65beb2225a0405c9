/**
 * Client of the built-in Raft control store. Implements the `Control` interface and connects on first use.
 *
 * Writes go through a *session*, which numbers the client's requests, so that the store runs a retried one
 * only once.
 */
import { assert } from '#base/lib/assert.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { Control, ReadConsistency } from '#cluster/control/control.ts'
import { MemberDiscovery, type DiscoveryDeps, type Target } from './discovery.ts'
import { BATCH_WRITES_MAX, LONG_POLL_MS } from './limits.ts'
import type { ControlCredentials } from './connections.ts'
import {
  type ResponseMap,
  checkRequest,
  type Command,
  type Outcome,
  type ControlRequest,
} from './requests.ts'
import { type RetryTimeouts, retry, awaitPoll } from './retry.ts'
import { createSession, type SessionEngine, throwIfFull } from './session.ts'

export interface ControlClient extends Control {
  /**
   * Sends an administrative request to the leader. Every such request is safe to repeat.
   *
   * @throws Fault control/members, control/unavailable
   */
  admin<R extends ControlRequest & { kind: 'members' | 'changeMembers' | 'transfer' | 'snapshot' }>(
    request: R,
  ): Promise<ResponseMap[R['kind']]>
}

/**
 * Creates a client of the built-in control store. It discovers the members from the seeds in
 * `options.addresses` on first use, and retries each call until `options.timeoutMs` has passed.
 */
export function openControlClient(
  options: RetryTimeouts & { readonly addresses: readonly string[]; readonly call: ControlCredentials },
  deps: DiscoveryDeps,
): ControlClient {
  const discovery = new MemberDiscovery(options.addresses, options.call, deps)
  const inSession = createSession(options, engineOf(discovery), deps)

  // The highest revision that this client has seen. Reads carry it, so that they never return an older state.
  let atLeast = 0
  const trackRevision = <T extends object>(response: T): T => {
    if ('revision' in response) atLeast = Math.max(atLeast, response.revision as number)
    return response
  }

  const run = async (command: Command) => trackRevision(throwIfFull(await inSession(command)))
  const call = async <R extends ControlRequest>(
    target: Target,
    request: R,
    waitMs = 0,
  ): Promise<ResponseMap[R['kind']]> => {
    checkRequest(request)
    return trackRevision(
      await retry(options, deps, (timeoutMs) => discovery.request(target, request, timeoutMs + waitMs)),
    )
  }
  const poll = (target: Target, prefix: string, after: number) =>
    call(target, { kind: 'changes', prefix, after }, LONG_POLL_MS)

  return {
    get: async (key, read = 'linearizable') =>
      (await call(targetOf(read), { kind: 'get', key, read, atLeast })).item ?? undefined,
    list: (prefix, read = 'linearizable') => call(targetOf(read), { kind: 'list', prefix, read, atLeast }),
    write: (puts, guards = []) => run({ kind: 'write', puts, guards }),
    grant: async (ttlMs) => ({ id: String(idOf(await run({ kind: 'grant', ttlMs }))), ttlMs }),
    // Send renewals outside the session, where they would queue behind writes that an overloaded leader
    // rejects. A renewal needs no session, because it is safe to run twice.
    async renew(lease) {
      const [outcome] = await call('leader', { kind: 'run', commands: [{ kind: 'renew', lease }] })
      return trackRevision(outcome as Outcome).kind === 'done'
    },
    async revoke(lease) {
      await run({ kind: 'revoke', lease })
    },
    async *watch(prefix, from, signal) {
      for (let after = from; !signal.aborted;) {
        const polling = poll('follower', prefix, after).catch((error: unknown) => {
          // Fall back to the leader if the follower no longer has the changes after `after`. A follower that
          // has just started or installed a snapshot remembers fewer changes than the other members.
          if (faultCode(error) !== 'control/too-old' || signal.aborted) throw error
          return poll('leader', prefix, after)
        })
        const page = await awaitPoll(polling, signal)
        if (page === undefined) continue

        after = page.revision
        if (page.changes.length > 0) yield page.changes
      }
    },
    admin: (request) => call('leader', request),
    close: () => discovery.pool.close(),
  }
}

/** Implements a session's requests on the built-in store, by sending them to the leader. */
function engineOf(discovery: MemberDiscovery): SessionEngine {
  return {
    batchMax: BATCH_WRITES_MAX,
    open: async (timeoutMs) =>
      idOf((await discovery.request('leader', { kind: 'run', commands: [{ kind: 'open' }] }, timeoutMs))[0]),
    run: (run, timeoutMs) => discovery.request('leader', run, timeoutMs),
  }
}

function targetOf(read: ReadConsistency): Target {
  return read === 'linearizable' || read === 'lease' ? 'leader' : 'follower'
}

function idOf(outcome: Outcome | undefined): number {
  assert(
    outcome?.kind === 'done' && outcome.id !== undefined,
    'creating a lease or session must return its id',
  )
  return outcome.id
}
