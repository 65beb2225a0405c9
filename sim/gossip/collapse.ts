/**
 * Congestion collapse study: runs the production admission state machine in a network where every node
 * attempts one sync per minute. The timings are those of Aether, a peer-to-peer forum whose scans exhausted
 * its slots at about 500 nodes. The figure of 60 shared slots is a calibration.
 */
import type { Prng } from '#base/lib/prng.ts'
import { Admission, type AdmissionOptions } from '#cluster/gossip/admission/admission.ts'

const MINUTE_MS = 60_000
/** Length of a run. Nodes join during the first third, and the last third is measured. */
const MINUTES = 30
/** Interval at which a node scans even if its syncs succeed. */
const EXPLORE_MINUTES = 10
const KNOWN_MAX = 1_000
const ATTEMPTS_MAX = 5

const SHARED: AdmissionOptions = {
  syncs: { count: 60, holdMs: MINUTE_MS },
  scans: 'shared',
  scanEveryMs: 0,
  scanPeersMax: KNOWN_MAX,
  cooldownMs: 5 * MINUTE_MS,
}
const SEPARATE = { syncs: { count: 10, holdMs: MINUTE_MS }, scans: { count: 100, holdMs: 10_000 } }

export const POLICIES = {
  'shared slots': SHARED,
  'shared, rare scans': { ...SHARED, scanEveryMs: EXPLORE_MINUTES * MINUTE_MS },
  'separate slots': { ...SHARED, ...SEPARATE },
  'separate, rare and narrow scans': {
    ...SHARED,
    ...SEPARATE,
    scanEveryMs: EXPLORE_MINUTES * MINUTE_MS,
    scanPeersMax: 32,
  },
} satisfies Record<string, AdmissionOptions>

/**
 * Returns the number of nodes at which the shared slots saturate: (S − σ) / (f · L). A slot is held for one
 * minute, so syncs occupy σ = 1.
 */
export function capacity(slots: number): number {
  return (slots - 1) * EXPLORE_MINUTES
}

/**
 * Simulates `count` nodes. Returns the syncs per node per minute, and the p95 of the time since a node's last
 * sync.
 */
export function runAdmission(
  count: number,
  options: AdmissionOptions,
  prng: Prng,
): Record<'syncs' | 'staleSeconds', number> {
  const names = Array.from({ length: count }, (_, name) => name)
  const nodes = names.map((name) => ({
    name,
    admission: new Admission<number>(options, prng),
    firstMinute: prng.between(0, EXPLORE_MINUTES - 1),
    syncedMs: 0,
  }))
  const scan = ({ name, admission }: (typeof nodes)[number], nowMs: number): void => {
    for (const peer of admission.scan(names, nowMs))
      if (peer !== name && nodes[peer]?.admission.admit('scan', name, nowMs)) admission.found(peer)
  }
  const sync = ({ name, admission }: (typeof nodes)[number], nowMs: number): boolean => {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++)
      if (nodes[admission.next(nowMs) ?? count]?.admission.admit('sync', name, nowMs)) return true
    return false
  }
  const staleMs: number[] = []
  let syncs = 0
  for (let minute = 0; minute < MINUTES; minute++) {
    const isMeasured = minute >= (2 * MINUTES) / 3
    for (const node of nodes.filter(({ firstMinute }) => firstMinute <= minute)) {
      const nowMs = Math.floor((minute + (node.name + prng.unit()) / count) * MINUTE_MS)
      if (minute % EXPLORE_MINUTES === node.firstMinute) scan(node, nowMs)
      if (!sync(node, nowMs)) scan(node, nowMs)
      else {
        node.syncedMs = nowMs
        if (isMeasured) syncs++
      }
    }
    if (isMeasured) for (const { syncedMs } of nodes) staleMs.push((minute + 1) * MINUTE_MS - syncedMs)
  }
  const p95 = staleMs.sort((a, b) => a - b)[Math.floor(0.95 * staleMs.length)] ?? 0
  return { syncs: syncs / staleMs.length, staleSeconds: p95 / 1_000 }
}
