import assert from 'node:assert/strict'
import { test } from 'node:test'
import { utf8 } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { UsageSampler } from './usage-sampler.ts'

test('UsageSampler estimates a million looping requests from a thousand samples, and records no caller-chosen names', () => {
  const prng = createPrng(1)
  let samples = 0
  const topics = new UsageSampler({ unit: () => ++samples && prng.unit() })
  const bodies = [`{"method":"eth_call","params":[{"to": "0x${'AB'.repeat(20)}"}]}`, '{"method":"mine"}'].map(
    utf8,
  )
  topics.take()
  for (let i = 0; i < 500_000; i++) for (const body of bodies) topics.observe(body)
  const { methods, contracts } = topics.take()
  assert.ok(samples < 1_000)
  for (const count of [methods.get('eth_call'), methods.get('other'), contracts.get(`0x${'ab'.repeat(20)}`)])
    assert.ok(Math.abs((count ?? 0) - 500_000) < 100_000, `${count}`)
})
