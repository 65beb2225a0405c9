import assert from 'node:assert/strict'
import test from 'node:test'
import { PRESET_NAMES, presetGenesisHash } from '#ethereum/chain/fork/presets.ts'
import { checkHeadAge } from './head-age.ts'

const NOW_SECONDS = Date.UTC(2026, 0, 2, 12) / 1_000

function textAt(genesisHash: string | undefined, number: number, ageSeconds: number): string | undefined {
  const head = { number, timestamp: NOW_SECONDS - ageSeconds }
  return checkHeadAge({ genesisHash: genesisHash ?? assert.fail(), head }, NOW_SECONDS * 1_000)?.text
}

test('checkHeadAge reports an old head on each public network', () => {
  for (const name of PRESET_NAMES) {
    const genesis = presetGenesisHash(name)
    assert.match(
      String(textAt(genesis, 0, NOW_SECONDS)),
      new RegExp(`behind ${name}: it is still at its genesis`),
    )
    assert.match(String(textAt(genesis, 7, 3_600)), /at block 7, from 2026-01-02 11:00 UTC/)
    assert.equal(textAt(genesis, 7, 60), undefined)
  }
})

test('checkHeadAge accepts an idle custom chain', () => {
  assert.equal(textAt(`0x${'11'.repeat(32)}`, 7, 86_400), undefined)
})
