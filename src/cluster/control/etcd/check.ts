/**
 * Checks that each member of an etcd cluster responds, permits Drover's requests and discards old revisions, without changing anything.
 */
import { Fault, messageOf } from '#base/lib/fault.ts'
import { EtcdApi, type EtcdDeps, rangeOf, toEtcd } from './api.ts'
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
  | {
      readonly error: string
      /** Set if the member, or a proxy in its place, has responded with the error. */
      readonly hasResponded?: boolean
    }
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

        await api.call('kv/txn', permissionTest(namespace), TIMEOUT_MS)

        // Test compaction by reading at a revision that is half as old as the most that etcd may keep
        // (`revisionsMax`). The read returns undefined if etcd has discarded that revision.
        const revision = Number(header?.revision) - revisionsMax / 2
        const isCompacted =
          revision > 0 ? !(await api.call('kv/range', { key, revision }, TIMEOUT_MS)) : undefined
        return { address, clusterId: header?.cluster_id, memberId: header?.member_id, readMs, isCompacted }
      } catch (error) {
        const hasResponded =
          error instanceof Fault && (error.code.startsWith('control/') || 'status' in error.detail)
        return { address, error: messageOf(error), hasResponded }
      } finally {
        api.close()
      }
    }),
  )
}

/**
 * Returns a transaction that needs Drover's permissions, and does nothing. etcd authorizes both branches, but runs
 * `failure` only if a comparison fails, and there is none.
 */
function permissionTest(namespace: string): object {
  const failure = ['keys', 'sessions'].flatMap((folder) => [
    { request_range: rangeOf(`${namespace}/${folder}/`) },
    { request_put: { key: toEtcd(`${namespace}/${folder}/`) } },
  ])
  return { failure }
}
