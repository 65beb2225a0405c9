import assert from 'node:assert/strict'
import test from 'node:test'
import { sized } from '#test/support/size.ts'
import { simulate } from './simulate.ts'

const SEEDS = sized(6, 20)

test('clusters attach to running nodes and fetch missing state on demand', async () => {
  const output = await simulate('--seeds', `${SEEDS}`, '--from', '1', '--scenario', 'attached')
  assert.match(
    output,
    new RegExp(`^${SEEDS} seeds from 1, 0 failed, \\d+ answers checked, [1-9]\\d{2,} cold reads`, 'm'),
  )
})

test('no read at `latest` fails beside nodes that drop side chains and prove only their head', async () => {
  const seeds = sized(5, 20)
  const output = await simulate('--seeds', `${seeds}`, '--from', '1', '--scenario', 'dropped-blocks')
  assert.match(output, new RegExp(`^${seeds} seeds from 1, 0 failed`, 'm'))
})

test('masters switch between their local store and witnesses', async () => {
  const seeds = sized(3, 40)
  const output = await simulate('--seeds', `${seeds}`, '--from', '1', '--scenario', 'local-proving')
  assert.match(output, new RegExp(`^${seeds} seeds from 1, 0 failed.* [1-9]\\d+ blocks proven locally`, 'm'))
})
