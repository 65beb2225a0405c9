/**
 * Workloads for the control store benchmark. Drover and etcd get the same HTTP client: raw sockets with one
 * JSON request in flight on each.
 */
import { toEtcd } from '#control/etcd/api.ts'
import type { LoadSpec } from './load.ts'
import type { Engine } from '#test/e2e/control/rig.ts'

const KEYS = Array.from({ length: 1_000 }, (_, i) => `key-${i}`)
export const VALUE = 'v'.repeat(100)

export type Workload = 'write' | 'linearizable' | 'lease' | 'any'

/** Builds the requests of a workload for the HTTP API of Drover's control store or of etcd. */
export function loadOf(
  engine: Engine,
  work: Workload,
): Pick<LoadSpec, 'host' | 'path' | 'expected' | 'bodies'> {
  const isWrite = work === 'write'
  const bodyOf = (key: string): object => {
    if (engine === 'drover') return isWrite ? { key, value: VALUE } : { key, read: work }
    return { key: toEtcd(key), ...(isWrite ? { value: toEtcd(VALUE) } : { serializable: work === 'any' }) }
  }
  const paths = isWrite ? { drover: '/set', etcd: '/v3/kv/put' } : { drover: '/get', etcd: '/v3/kv/range' }
  return {
    host: '127.0.0.1',
    path: paths[engine],
    expected: isWrite ? '"revision"' : '"value"',
    bodies: KEYS.map((key) => JSON.stringify(bodyOf(key))),
  }
}

/** Returns the nearest-rank percentile for a `share` from 0 to 1, or NaN if there are no values. */
export function percentile(values: readonly number[], share: number): number {
  return values.toSorted((a, b) => a - b)[Math.max(0, Math.ceil(values.length * share) - 1)] ?? Number.NaN
}
