/**
 * Plans the rolling restart with which a machine applies a changed cluster file. Processes are replaced one at a
 * time, each after those that it depends on, and each replacement must be ready before the next process stops.
 *
 * Invariant: while a role has several processes, the last one that serves never stops, nor the last replica
 * with the full state. A process with two roles stops only if both may.
 */
import { type Process, STOP_ORDER } from '#service/cluster-file/processes.ts'
import { fingerprintOf } from './changes.ts'
import { partsOf } from './combine.ts'

/**
 * How long an unready replacement delays the other roles. The cause may be outside this machine, such as a node that
 * is down, or a machine that has yet to reload.
 */
export const OTHER_ROLES_WAIT_MS = 30_000
/** A process that is unready for this long has no callers to lose. */
const UNREADY_MS = 10_000

/** Identifies a running process, and the options and credentials with which it was started. */
export interface Started extends Pick<Process, 'role' | 'machine'> {
  readonly fingerprint: string
  /** The roles that it runs: its own and, in a gateway's process, perhaps a replica. */
  readonly roles: readonly Process['role'][]
}

/** Stops `old`, and then starts `next`. At least one of them is present. */
export interface Step<T> {
  readonly old?: T | undefined
  readonly next?: Process | undefined
}

/**
 * From worst to best. `failing` has crashed and has not started since. `unready` has started, but fails its readiness
 * check. `incomplete` is a replica that serves while it copies the full state.
 */
const READINESS = ['failing', 'starting', 'unready', 'incomplete', 'ready'] as const
export type Readiness = (typeof READINESS)[number]

/** The state of one role of a running process during a rollout. */
export interface Observation {
  readonly role: Process['role']
  readonly readiness: Readiness
  /** How long it has had this readiness. */
  readonly steadyMs: number
  /** Set if it has replaced a process that served, and has yet to serve as well: the time since its start. */
  readonly awaitedMs: number | undefined
  /** True if it is failing, whereas the process that it has replaced was running. */
  readonly hasRegressed: boolean
}

/** Lists the steps that turn the `running` processes into the `wanted` ones, in their preferred order. */
export function planRollout<T extends Started>(running: readonly T[], wanted: readonly Process[]): Step<T>[] {
  const sharesRole = (old: T, next: Process): boolean =>
    partsOf(next).some(({ role }) => old.roles.includes(role))
  const succeeds = (old: T, next: Process): boolean => old.machine === next.machine && sharesRole(old, next)

  const added = wanted.filter((one) => !running.some((old) => succeeds(old, one)))
  const steps: Step<T>[] = []
  for (const old of running) {
    // Let an added process replace a removed one of its role, because it may have taken over its ports and data.
    const index = added.findIndex((one) => sharesRole(old, one))
    const next =
      wanted.find((one) => succeeds(old, one)) ?? (index < 0 ? undefined : added.splice(index, 1)[0])
    if (next === undefined || fingerprintOf(next) !== old.fingerprint) steps.push({ old, next })
  }

  // Begin with the jobs, which serve nobody, and with the roles that leave the machine and so free their ports.
  const isFirst = ({ old }: Step<T>): boolean =>
    stopRankOf(old as T) < 0 || !wanted.some((one) => sharesRole(old as T, one))

  // Within a role, remove a process only after the remaining ones have restarted.
  const rolled = steps
    .filter((step) => !isFirst(step))
    .sort((a, b) => stopRankOf(b.old as T) - stopRankOf(a.old as T) || Number(!a.next) - Number(!b.next))
  return [...steps.filter(isFirst), ...added.map((next) => ({ next })), ...rolled]
}

/** Decides whether a role may stop now, given the roles of the other processes on its machine. */
export function mayStop(own: Observation, others: readonly Observation[]): boolean {
  // A replacement that is not back may always be replaced again, because the new file may be its fix.
  const isServing = isAtLeast(own.readiness, 'incomplete')
  if (own.hasRegressed || (own.awaitedMs !== undefined && !isServing)) return true

  // Pause at a replacement that crashes, because the same change would probably break the next process too.
  if (others.some(({ hasRegressed }) => hasRegressed)) return false

  if (own.readiness === 'failing' || own.readiness === 'starting') return true
  if (others.some(({ awaitedMs = Infinity }) => awaitedMs < OTHER_ROLES_WAIT_MS)) return false

  const peers = others.filter(({ role }) => role === own.role)
  const isCovered =
    peers.some(({ readiness }) => isAtLeast(readiness, isServing ? own.readiness : 'incomplete')) &&
    peers.every(({ awaitedMs }) => awaitedMs === undefined)
  if (peers.length === 0 || isCovered) return true

  // Go on if this process is of no use either. The new ones may need it to restart, as when two gateways must share a
  // new secret to form a quorum.
  const isSettled = ({ readiness, steadyMs }: Observation): boolean =>
    readiness === 'failing' || (readiness !== 'starting' && steadyMs >= UNREADY_MS)
  return own.readiness === 'unready' && [own, ...peers].every(isSettled)
}

/** Returns true if `readiness` is as good as `least`, or better. */
export function isAtLeast(readiness: Readiness, least: Readiness): boolean {
  return READINESS.indexOf(readiness) >= READINESS.indexOf(least)
}

/** Returns true if both have the same role on the same machine of the file. */
export function isSame(a: Pick<Process, 'role' | 'machine'>, b: Pick<Process, 'role' | 'machine'>): boolean {
  return a.role === b.role && a.machine === b.machine
}

/** Returns a process's position in `STOP_ORDER`, or -1 for a scheduled job, which stops first. */
export function stopRankOf({ role }: Pick<Process, 'role'>): number {
  return STOP_ORDER.findIndex((member) => member === role)
}
