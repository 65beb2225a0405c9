/** Checks each member of an etcd cluster, without changing anything. */
import { messageOf } from '#lib/fault.ts'
import { EtcdApi, type EtcdDeps, toEtcd } from './api.ts'

const TIMEOUT_MS = 3_000

export type EtcdMemberCheck = { readonly address: string } & (
  | {
      /** Addresses of one cluster must agree on `clusterId`, and those of different members differ in `memberId`. */
      readonly clusterId: string | undefined
      readonly memberId: string | undefined
      /** The duration of a linearizable read, which includes the member's round trip to a quorum. */
      readonly readMs: number
    }
  | { readonly error: string }
)

/** Makes a linearizable read at each address. Failures are part of the result. The caller must close the gateway. */
export function checkEtcd(
  { addresses, namespace }: { readonly addresses: readonly string[]; readonly namespace: string },
  deps: Omit<EtcdDeps, 'peers'>,
): Promise<readonly EtcdMemberCheck[]> {
  const gateway = { post: deps.gateway.post.bind(deps.gateway), close() {} }
  return Promise.all(
    addresses.map(async (address) => {
      const api = new EtcdApi({ addresses: [address], namespace }, { ...deps, gateway })
      const startMs = deps.clock.nowMs()
      try {
        const { header } = (await api.call('kv/range', { key: toEtcd(`${namespace}/`) }, TIMEOUT_MS)) ?? {}
        const readMs = deps.clock.nowMs() - startMs
        return { address, clusterId: header?.cluster_id, memberId: header?.member_id, readMs }
      } catch (error) {
        return { address, error: messageOf(error) }
      } finally {
        api.close()
      }
    }),
  )
}
