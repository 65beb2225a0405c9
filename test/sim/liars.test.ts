/** One master of three lies and is fenced: `npm run sim -- --scenario liars --seeds 300` is the full size. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { simulate } from './simulate.ts'

test('on 8 seeds a lie is never applied where masters must agree, and is gone after its fence elsewhere', async () => {
  const output = await simulate('--seeds', '8', '--from', '1', '--scenario', 'liars')
  assert.match(output, /^8 seeds from 1, 0 failed/m)
})
