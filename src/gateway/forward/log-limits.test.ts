import assert from 'node:assert/strict'
import test from 'node:test'
import { headAt } from '#gateway/testing/stub-replica.ts'
import { withinLogLimits } from './log-limits.ts'
import type { ForwardRequest } from './master-request.ts'

test('withinLogLimits judges a streamed result by its number of logs, and by its size only without that', () => {
  const params = [{ fromBlock: '0x1', toBlock: '0x9' }]
  const request = { method: 'eth_getLogs', params, head: headAt(5) } as ForwardRequest

  for (const [logs, kind] of [
    [1_000_000, 'result'],
    [1_000_001, 'error'],
    [undefined, 'error'],
  ] as const) {
    let isCancelled = false
    const stream = { next: () => undefined, cancel: () => void (isCancelled = true) }
    const streamed = { stream, bytes: 700e6, logs }
    const response = withinLogLimits(request, { kind: 'result', json: '', streamed }, 1_000_000)
    assert.deepEqual([response.kind, isCancelled], [kind, kind === 'error'])
  }
})
