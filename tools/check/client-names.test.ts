import assert from 'node:assert/strict'
import test from 'node:test'
import { nameViolations } from './client-names.ts'

test("nameViolations reports a test for an execution client's name outside the table of remedies", () => {
  for (const text of [
    'return /^(anvil|HardhatNetwork)\\//.test(name)',
    "if (name.startsWith('Geth/')) return",
    "if (profile.version?.includes('reth')) return",
    'if (SLOW.test(profile.now().version ?? "")) return',
  ]) {
    assert.equal(nameViolations({ path: 'src/master/follow-heads.ts', text }).length, 1, text)
    assert.deepEqual(nameViolations({ path: 'src/master/profile/remedies.ts', text }), [])
  }
  for (const text of ["'drover doctor --client ipc:/var/lib/geth/geth.ipc'", '// such as `Geth/v1.17.8`'])
    assert.deepEqual(nameViolations({ path: 'src/master/follow-heads.ts', text }), [])
})
