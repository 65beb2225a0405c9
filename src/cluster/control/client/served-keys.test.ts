import assert from 'node:assert/strict'
import test from 'node:test'
import type { Item } from '#cluster/control/control.ts'
import { type Revocation, ServedKeys } from './served-keys.ts'

const row = (key: string, value: string, revision: number): Item => ({ key, value, revision })
const start = (revocations: readonly Revocation[]) =>
  new ServedKeys(revocations, ({ value }) => value.replace(/ .*/, ''))

const BACKUP = [row('kept', 'k', 1), row('removed', 'r', 2), row('rotated', 'old', 3), row('limited', 'l', 4)]

/** Returns what a gateway remembers that has seen one key removed, one rotated and one limited since the backup. */
function revocationsSinceBackup(): Revocation[] {
  const keys = start([])
  keys.update({ revision: 4, items: BACKUP })
  keys.update({
    revision: 7,
    items: [row('kept', 'k', 1), row('rotated', 'new', 6), row('limited', 'l rate=1', 7)],
  })
  return keys.revocations()
}

test('ServedKeys withholds the revoked keys of a backup after a restart, until they are written again', () => {
  const keys = start(revocationsSinceBackup())
  const served = (revision: number, items: readonly Item[]) =>
    keys.update({ revision, items }).map(({ key }) => key)

  assert.deepEqual(served(50, BACKUP), ['kept', 'limited'])
  assert.deepEqual(served(51, BACKUP), ['kept', 'limited'])
  assert.deepEqual(keys.differing(), ['removed', 'rotated'])

  assert.deepEqual(served(52, BACKUP.with(1, row('removed', 'r', 52))), ['kept', 'limited', 'removed'])
  assert.deepEqual(keys.revocations(), [['old', 3]])
})

test('ServedKeys serves a revoked key that was added again while the gateway was down', () => {
  const items = [row('removed', 'r', 8)]
  assert.deepEqual(start(revocationsSinceBackup()).update({ revision: 8, items }), items)
})

test('ServedKeys does not count a key that a backup lacks as revoked', () => {
  const keys = start([])
  keys.update({ revision: 4, items: BACKUP })
  keys.update({ revision: 1, items: BACKUP.slice(0, 1) })
  assert.deepEqual(keys.revocations(), [])
})
