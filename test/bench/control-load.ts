/** The same HTTP client for both engines: raw sockets with one JSON request in flight on each. */
import { toEtcd } from '#control/etcd/api.ts'
import type { LoadOrder } from './load.ts'
import type { Engine } from '#test/e2e/control/rig.ts'

const KEYS = Array.from({ length: 1_000 }, (_, i) => `key-${i}`)
export const VALUE = 'v'.repeat(100)

export type Work = 'write' | 'linearizable' | 'lease' | 'any'

export function loadOf(engine: Engine, work: Work): Pick<LoadOrder, 'host' | 'path' | 'expected' | 'bodies'> {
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

export function percentile(values: readonly number[], share: number): number {
  return values.toSorted((a, b) => a - b)[Math.max(0, Math.ceil(values.length * share) - 1)] ?? Number.NaN
}
