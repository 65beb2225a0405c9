/**
 * Checks that each member of an etcd cluster responds and discards old revisions, without changing anything.
 */
import { messageOf } from '#base/lib/fault.ts'
import { EtcdApi, type EtcdDeps, toEtcd } from './api.ts'
import { REVISIONS_MAX } from './compaction.ts'

const TIMEOUT_MS = 3_000

export type EtcdMemberCheck = { readonly address: string } & (
  | {
      /**
       * Addresses of one cluster must agree on `clusterId`, and those of different members differ in
       * `memberId`.
       */
      readonly clusterId: string | undefined
      readonly memberId: string | undefined
      /** The duration of a linearizable read, which includes the member's round trip to a quorum. */
      readonly readMs: number
      /**
       * Whether etcd discards old revisions. It does not report its settings, so this is undefined until it
       * has enough revisions to test.
       */
      readonly isCompacted?: boolean | undefined
    }
  | { readonly error: string }
)

/**
 * Makes a linearizable read at each address. Failures are part of the result. The caller must close
 * `deps.gateway`, the transport to etcd's JSON API.
 */
export function checkEtcd(
  { addresses, namespace }: { readonly addresses: readonly string[]; readonly namespace: string },
  deps: Omit<EtcdDeps, 'peers'>,
  revisionsMax = REVISIONS_MAX,
): Promise<readonly EtcdMemberCheck[]> {
  // All checks share one transport, so closing one check's client must leave it open.
  const gateway = { post: deps.gateway.post.bind(deps.gateway), close() {} }
  const key = toEtcd(`${namespace}/`)

  return Promise.all(
    addresses.map(async (address) => {
      const api = new EtcdApi({ addresses: [address], namespace }, { ...deps, gateway })
      const startMs = deps.clock.nowMs()

      try {
        const { header } = (await api.call('kv/range', { key }, TIMEOUT_MS)) ?? {}
        const readMs = deps.clock.nowMs() - startMs

        // Test compaction by reading at a revision that is half as old as the most that etcd may keep
        // (`revisionsMax`). The read returns undefined if etcd has discarded that revision.
        const revision = Number(header?.revision) - revisionsMax / 2
        const isCompacted =
          revision > 0 ? !(await api.call('kv/range', { key, revision }, TIMEOUT_MS)) : undefined
        return { address, clusterId: header?.cluster_id, memberId: header?.member_id, readMs, isCompacted }
      } catch (error) {
        return { address, error: messageOf(error) }
      } finally {
        api.close()
      }
    }),
  )
}
