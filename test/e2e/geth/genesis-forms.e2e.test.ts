/** Compares genesis files with `geth init`: each form gets geth's hash, or a refusal that names its key. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { stateRoot } from '#ethereum/chain/block/roots.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import { GETH, needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { GENESIS_FORMS } from './genesis-forms.ts'

for (const { name, text, refusal } of GENESIS_FORMS)
  test(
    `${name}: ${refusal ? `the refusal names ${refusal}` : 'the hash equals geth’s'}`,
    needs('geth'),
    () => {
      if (refusal === undefined) {
        const { header, accounts, slots } = parseGenesis(text)
        assert.equal(header.hash, gethHash(text))
        assert.deepEqual(
          stateRoot([...accounts], [...slots]),
          header.stateRoot,
          'the state that a store receives',
        )
        return
      }
      assert.throws(
        () => parseGenesis(text),
        (error) => faultCode(error) !== undefined && messageOf(error).includes(refusal),
      )
      if (sized(false, true)) gethHash(text) // geth does accept it
    },
  )

function gethHash(text: string): string {
  const dir = mkdtempSync(join(tmpdir(), 'drover-genesis-'))
  try {
    const file = join(dir, 'genesis.json')
    writeFileSync(file, text)
    const args = ['--log.format', 'json', '--cache', '16', '--datadir', dir, 'init', file]
    const { stderr } = spawnSync(GETH, args, { encoding: 'utf8' })
    return (
      /wrote genesis state.*"hash":"(\w+)"/.exec(stderr)?.[1] ?? assert.fail(`geth init failed: ${stderr}`)
    )
  } finally {
    rmSync(dir, { recursive: true, force: true })
  }
}
