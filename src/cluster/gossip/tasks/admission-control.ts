/**
 * Runs admission control (admission/admission.ts) over the gossip network. A member that needs data first
 * *scans* a few peers, which checks that they are available, and then *syncs*: it fetches the data from one
 * that has responded.
 *
 * A member serves a scan or a sync only if it has a free *slot*, which the requesting peer then holds for a
 * limited time. Each kind of work has its own slots and scan schedule.
 */
import { Fault } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Random } from '#base/io/random.ts'
import { Admission, type AdmissionOptions } from '#cluster/gossip/admission/admission.ts'
import { type SendRequest, ignoreFault } from '#cluster/gossip/net/requests.ts'
import type { Work } from '#cluster/gossip/codec/frames.ts'

/**
 * Maximum number of replicas, among those found through gossip, that sync state from this one at the same
 * time.
 */
const STATE_SYNC_CLIENTS_MAX = 4

/** The options for work that takes only a few round trips. */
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

/** Creates a member's admission control, which limits the work that it serves and paces the work that it requests. */
export function createAdmissionControl({
  sendRequest,
  clock,
  random,
}: {
  readonly sendRequest: SendRequest
  readonly clock: Clock
  readonly random: Random
}) {
  // The kinds of work are: checking that a peer is alive (`probe`), and fetching its whole table of members
  // (`fullSync`), the genesis file, or a replica's state.
  const machines: Record<Work, Admission<string>> = {
    probe: new Admission({ ...SHORT_WORK, scanEveryMs: 2_000, scanPeersMax: 2 }, random),
    fullSync: new Admission(SHORT_WORK, random),
    genesis: new Admission(SHORT_WORK, random),
    state: new Admission(STATE_SYNC, random),
  }
  const peersToScan = (work: Work, known: readonly string[]): string[] =>
    machines[work].scan(known, clock.nowMs())

  return {
    /** Returns the peers to scan now, or none if no scan is due. */
    toScan: peersToScan,
    release: (work: Work, peer: string): void => machines[work].release(peer),

    /** Admits a peer's scan or sync. @throws Fault member/busy */
    admit(work: Work, kind: 'scan' | 'sync', peer: string): void {
      if (!machines[work].admit(kind, peer, clock.nowMs()))
        throw new Fault('member/busy', `no free ${kind} slot for ${work}: retry, or use another member`)
    },

    /**
     * Scans if a scan is due, then calls `sync` for one responding peer after another, until it returns a result
     * without a Fault. Resolves to undefined if no peer gave a result.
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

      // `next` skips a peer until its cooldown has passed. Use one fixed time for the whole loop, so that no
      // cooldown expires and each peer is tried only once.
      const startMs = clock.nowMs()
      for (let peer = machine.next(startMs); peer !== undefined; peer = machine.next(startMs)) {
        if (!known.includes(peer)) continue
        const result = await sync(peer).catch(ignoreFault)
        if (result !== undefined) return result
      }
      return undefined
    },
  }
}
