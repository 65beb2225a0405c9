import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { PRESET_NAMES, presetGenesisHash } from '#ethereum/chain/fork/presets.ts'
import { initialConfig } from './stored-config.ts'

test("initialConfig replaces the feed's config only with the presets that 0.3.0 has", () => {
  const replaced = PRESET_NAMES.filter((name) => {
    const genesisHash = presetGenesisHash(name) as BlockHash
    return initialConfig({ genesisHash, chainConfig: '{"chainId":7}' }).chainId !== 7n
  })
  assert.deepEqual(replaced, ['mainnet', 'sepolia', 'holesky', 'hoodi'])
})
