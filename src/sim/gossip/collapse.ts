/**
 * The production admission machine in a network whose nodes each want one sync a minute. The times are those of
 * Aether, a peer-to-peer forum whose scans filled its slots at about 500 nodes. The 60 shared slots are a calibration.
 */
import type { Prng } from '#lib/prng.ts'
import { Admission, type AdmissionOptions } from '#gossip/admission/admission.ts'

const MINUTE_MS = 60_000
/** Nodes arrive during the first third. The last third is measured. */
const MINUTES = 30
/** A node scans this often even while its syncs succeed. */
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

/** The nodes at which shared slots are full: (S − σ) / (f · L). A slot lasts a minute, so syncs hold σ = 1. */
export function capacity(slots: number): number {
  return (slots - 1) * EXPLORE_MINUTES
}

/** Syncs for each node and minute, and the 95th percentile of the time since a node's last sync. */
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
