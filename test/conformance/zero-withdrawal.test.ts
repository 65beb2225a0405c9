/** Proves a block from reth's witness in which a withdrawal of 0 deletes an empty account (EIP-161). */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { gunzipSync } from 'node:zlib'
import { blockFromJson } from '#ethereum/chain/block/block-json.ts'
import { jsonBytes, jsonList, type JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import { accountAt } from '#ethereum/chain/delta/delta-builder.ts'
import { parseChainConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import { deriveBlock } from '#ethereum/evm/block/derive-block.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import { needs, testData } from '#test/support/prerequisites.ts'

test(
  'a withdrawal of 0 deletes an empty account, and the block reaches its state root',
  needs('reth'),
  () => {
    const lines = gunzipSync(readFileSync(join(testData('reth'), 'zero-withdrawal.jsonl.gz'))).toString()
    const [config, json, witness] = lines
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line).response.result) as [JsonObject, JsonObject, JsonObject]
    const block = blockFromJson(json, json['hash'] as never)
    const rules = parseChainConfig(config).rulesAt(block.header.number, block.header.timestamp)
    const list = (key: string) => jsonList(witness[key], key).map((item) => jsonBytes(item, key))
    const derived = deriveBlock(block, rules, {
      state: list('state'),
      codes: list('codes'),
      headers: list('headers'),
    })
    if ('difference' in derived) assert.fail(JSON.stringify(derived.difference))
    const { delta } = derived.frame
    const deleted = Array.from({ length: delta.accounts.count }, (_, i) => accountAt(delta, i)).flatMap(
      ({ address, after }): Hex[] => (after === undefined ? [toHex(address)] : []),
    )
    assert.deepEqual(deleted, [`0x${'e002'.padStart(40, '0')}`])
  },
)
