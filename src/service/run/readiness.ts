/** Polls the readiness of supervised processes during a rollout (`rollout.ts`). */
import { Fault } from '#base/lib/fault.ts'
import type { Process } from '#service/cluster-file/processes.ts'
import type { Child } from '#service/runtime/lifecycle/supervisor.ts'
import { httpRequest } from '#service/runtime/ports/http-request.ts'
import type { Observation, Readiness } from './rollout.ts'

const PROBE_TIMEOUT_MS = 2_000
/** How long a replacement must be ready before it counts, so that gateways and load balancers have found it. */
const SETTLE_MS = 2_000
/** The roles that are not listed are ready once they have started. */
const READY_PATHS: Partial<Record<Process['role'], string>> = {
  master: '/ready',
  replica: '/ready?state=full',
  gateway: '/ready',
}

/** A process whose readiness is polled. */
export interface Watched {
  readonly role: Process['role']
  readonly child: Child
  /** When it replaced a ready process. It is cleared once the process is ready itself. */
  awaitedSinceMs?: number | undefined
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
    if (readiness === 'ready' && steadyMs >= SETTLE_MS) watched.awaitedSinceMs = undefined
    const awaitedMs = watched.awaitedSinceMs === undefined ? undefined : nowMs - watched.awaitedSinceMs
    return { role: watched.role, readiness, steadyMs, awaitedMs }
  }

  return async (all) => new Map(await Promise.all(all.map(async (one) => [one, await observe(one)] as const)))
}

async function probe({ role, child }: Watched): Promise<Readiness> {
  const state = child.state()
  if (state.kind !== 'ready') return state.kind

  // Skip a gateway that has only an HTTPS port, because its certificate does not name the address that it listens on.
  const { http, admin: url = http } = state as { readonly http?: string; readonly admin?: string }
  const path = READY_PATHS[role]
  if (path === undefined || !url?.startsWith('http:')) return 'ready'

  try {
    const { status } = await httpRequest(url + path, { timeoutMs: PROBE_TIMEOUT_MS })
    return status === 200 ? 'ready' : 'unready'
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    return 'unready'
  }
}
