/**
 * Runs admission control (admission/admission.ts) over the network. Each kind of work has its own slots and
 * scan schedule.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Random } from '#base/io/random.ts'
import { Admission, type AdmissionOptions } from '#cluster/gossip/admission/admission.ts'
import { type SendRequest, ignoreFault } from '#cluster/gossip/net/requests.ts'
import type { Work } from '#cluster/gossip/codec/frames.ts'

/** Replicas found through gossip that may sync state from this one at the same time. */
const STATE_SYNC_CLIENTS_MAX = 4

const SHORT_WORK: AdmissionOptions = {
  syncs: { count: 8, holdMs: 1_000 },
  scans: { count: 80, holdMs: 1_000 },
  scanEveryMs: 300,
  scanPeersMax: 4,
  cooldownMs: 1_000,
}
const STATE_SYNC: AdmissionOptions = {
  ...SHORT_WORK,
  syncs: { count: STATE_SYNC_CLIENTS_MAX, holdMs: 15_000 },
  scanEveryMs: 5_000,
  scanPeersMax: 8,
  cooldownMs: 5_000,
}

export type AdmissionControl = ReturnType<typeof createAdmissionControl>

export function createAdmissionControl({
  sendRequest,
  clock,
  random,
}: {
  readonly sendRequest: SendRequest
  readonly clock: Clock
  readonly random: Random
}) {
  const machines: Record<Work, Admission<string>> = {
    probe: new Admission({ ...SHORT_WORK, scanEveryMs: 2_000, scanPeersMax: 2 }, random),
    fullSync: new Admission(SHORT_WORK, random),
    genesis: new Admission(SHORT_WORK, random),
    state: new Admission(STATE_SYNC, random),
  }
  const peersToScan = (work: Work, known: readonly string[]): string[] =>
    machines[work].scan(known, clock.nowMs())
  return {
    toScan: peersToScan,
    release: (work: Work, peer: string): void => machines[work].release(peer),
    /** Admits a peer's scan or sync. @throws Fault member/busy */
    admit(work: Work, kind: 'scan' | 'sync', peer: string): void {
      if (!machines[work].admit(kind, peer, clock.nowMs()))
        throw new Fault('member/busy', `no free ${kind} slot for ${work}: retry, or use another member`)
    },
    /**
     * Scans if a scan is due, then tries the responding peers in turn until a sync returns a result without a
     * Fault.
     */
    async syncFromAny<T>(
      work: Work,
      known: readonly string[],
      sync: (peer: string) => Promise<T>,
    ): Promise<T | undefined> {
      const machine = machines[work]
      await Promise.all(
        peersToScan(work, known).map((peer) =>
          sendRequest(peer, { kind: 'scan', work }).then(() => machine.found(peer), ignoreFault),
        ),
      )
      const startMs = clock.nowMs() // fixed, so that no cooldown expires during the loop
      for (let peer = machine.next(startMs); peer !== undefined; peer = machine.next(startMs)) {
        const result = known.includes(peer) ? await sync(peer).catch(ignoreFault) : undefined
        if (result !== undefined) return result
      }
      return undefined
    },
  }
}
