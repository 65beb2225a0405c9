import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'

const SIM = join(import.meta.dirname, '..', '..', 'tools', 'sim.ts')

test('the control store passes the first seeds of each of its simulations', () => {
  const output = execFileSync(
    process.execPath,
    [SIM, '--scenario', 'control', '--seeds', '20', '--from', '1'],
    {
      encoding: 'utf8',
    },
  )
  assert.match(output, /20 seeds of control are clean/)
})
