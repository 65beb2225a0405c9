/** Polls the readiness of supervised processes during a rollout (`rollout.ts`). */
import { Fault } from '#base/lib/fault.ts'
import type { Process } from '#service/cluster-file/processes.ts'
import type { Child } from '#service/runtime/lifecycle/supervisor.ts'
import { httpRequest } from '#service/runtime/ports/http-request.ts'
import { isAtLeast, type Observation, type Readiness } from './rollout.ts'

const PROBE_TIMEOUT_MS = 2_000
/** How long a replacement must be ready before it counts, so that gateways and load balancers have found it. */
const SETTLE_MS = 2_000
/** The checks of each role, best first. The roles that are not listed are ready once they have started. */
const CHECKS: Partial<Record<Process['role'], readonly (readonly [path: string, passed: Readiness])[]>> = {
  master: [['/ready', 'ready']],
  replica: [
    ['/ready?state=full', 'ready'],
    ['/ready', 'incomplete'],
  ],
  gateway: [['/ready', 'ready']],
}

/** The URLs in a process's "ready" message. A gateway's includes those of its replica, unless that is down. */
interface Urls {
  readonly http?: string
  readonly admin?: string
  readonly replica?: Urls | null
}

/** One role of a process, whose readiness is polled. */
export interface Watched {
  readonly role: Process['role']
  readonly child: Pick<Child, 'state'>
  /** True for a replica in its gateway's process. */
  readonly isInGateway?: boolean
  /** Set if a recent reload has started it in place of a running process. */
  replaces?: Replaced | undefined
}

interface Replaced {
  /** The readiness of the old process, which the new one must reach. */
  readonly readiness: Readiness
  /** When the new process started. It is cleared once that has reached the readiness. */
  awaitedSinceMs: number | undefined
}

/**
 * Returns what is expected of the process that starts now in place of `old`, which had this readiness. If `old` is a
 * replacement that is not back, its successor inherits the expectation.
 */
export function replacementOf(old: Watched, seen: Observation): Replaced | undefined {
  const isBack = seen.awaitedMs === undefined && !seen.hasRegressed
  const { readiness } = isBack ? seen : (old.replaces ?? seen)
  if (!isAtLeast(readiness, 'unready')) return undefined
  return { readiness, awaitedSinceMs: isAtLeast(readiness, 'incomplete') ? performance.now() : undefined }
}

/** Creates a function that probes processes, and remembers for how long each has had its readiness. */
export function createObserver(): <T extends Watched>(all: readonly T[]) => Promise<Map<T, Observation>> {
  const changes = new WeakMap<Watched, { readonly readiness: Readiness; readonly atMs: number }>()

  const observe = async (watched: Watched): Promise<Observation> => {
    const readiness = await probe(watched)
    const nowMs = performance.now()
    const last = changes.get(watched)
    const atMs = last?.readiness === readiness ? last.atMs : nowMs
    changes.set(watched, { readiness, atMs })

    const steadyMs = nowMs - atMs
    const { role, replaces } = watched
    if (replaces && isAtLeast(readiness, replaces.readiness) && steadyMs >= SETTLE_MS)
      replaces.awaitedSinceMs = undefined

    const awaitedMs = replaces?.awaitedSinceMs === undefined ? undefined : nowMs - replaces.awaitedSinceMs
    const hasRegressed = replaces !== undefined && readiness === 'failing'
    return { role, readiness, steadyMs, awaitedMs, hasRegressed }
  }

  return async (all) => new Map(await Promise.all(all.map(async (one) => [one, await observe(one)] as const)))
}

async function probe({ role, child, isInGateway }: Watched): Promise<Readiness> {
  const state = child.state()
  if (state.kind !== 'ready') return state.kind

  const urls = isInGateway ? (state as Urls).replica : (state as Urls)
  if (!urls) return 'failing'

  // Skip a gateway that has only an HTTPS port, because its certificate does not name the address that it listens on.
  const { http, admin: url = http } = urls
  const checks = CHECKS[role]
  if (checks === undefined || !url?.startsWith('http:')) return 'ready'

  try {
    for (const [path, passed] of checks) {
      const { status } = await httpRequest(url + path, { timeoutMs: PROBE_TIMEOUT_MS })
      if (status === 200) return passed
    }
    return 'unready'
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return 'unready'
  }
}
