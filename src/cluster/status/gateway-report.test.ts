import assert from 'node:assert/strict'
import test from 'node:test'
import { type GatewayReport, servedBlockTimeMs } from './gateway-report.ts'

test('servedBlockTimeMs is moved neither by a pause nor by a burst', () => {
  const of = (...agesMs: number[]) =>
    servedBlockTimeMs({
      heads: agesMs.map((ageMs, i) => ({ number: 100 - i, ageMs })),
    } as unknown as GatewayReport)
  assert.equal(of(0, 2_000, 4_000, 172_800_000, 172_802_000), 2_000)
  assert.equal(of(0, 2_000, 2_000, 2_000, 2_000), 2_000)
  assert.equal(of(0, 0, 0), null)
})
