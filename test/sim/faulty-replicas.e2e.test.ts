/**
 * Simulates three replicas, of which one returns incorrect data and one stalls for several seconds. For the
 * full run, use `npm run sim -- --scenario faulty-replicas --seeds 500`.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(3, 12)

test(`the gateway never serves results from a faulty replica or waits for a stalled one (${SEEDS} seeds)`, async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'faulty-replicas')
  assert.match(output, new RegExp(`^${SEEDS} seeds from 1, 0 failed`, 'm'))
})

test('the head follows the node through a stall, and returns to the replicas', async () => {
  assert.match(
    await simulate('--seeds', '3', '--from', '1', '--scenario', 'stalls'),
    /^3 seeds from 1, 0 failed/m,
  )
})

test('no head moves back and no store is discarded when hosts and the feed lose power', async () => {
  const output = await simulate('--seeds', `${sized(2, 24)}`, '--from', '1', '--scenario', 'power')
  assert.match(output, /^\d+ seeds from 1, 0 failed/m)
})

for (const [scenario, fault] of [
  ['replica-outage', 'all replicas are paused or dead for 2 s'],
  ['throttled', 'all processes are paused for 400 ms of each second'],
] as const)
  test(`no request fails while ${fault} (${SEEDS} seeds)`, async () => {
    const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', scenario)
    assert.match(output, new RegExp(`^${SEEDS} seeds from 1, 0 failed`, 'm'))
  })
