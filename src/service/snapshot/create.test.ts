import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { SHORTEST_WINDOW } from '#replica/sync/follow/state-history.ts'
import { historyVariables } from './create.ts'

test('historyVariables narrows the state history of a new store only, unless the operator has set it', () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-snapshotter-'))
  const given = { DROVER_STATE_HISTORY: 'all' }
  assert.deepEqual(historyVariables(dir.path, {}), { DROVER_STATE_HISTORY: String(SHORTEST_WINDOW.blocks) })
  assert.deepEqual(historyVariables(dir.path, given), given)

  mkdirSync(join(dir.path, 'store'))
  assert.deepEqual(historyVariables(dir.path, {}), {})
  assert.deepEqual(historyVariables(dir.path, given), given)
})
