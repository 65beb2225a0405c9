import assert from 'node:assert/strict'
import test from 'node:test'
import { docstringViolations } from './docstrings.ts'

const check = (declaration: string, importer = 'src/gateway/user.ts'): string =>
  docstringViolations([
    { path: 'src/base/lib/sum.ts', text: `/** Arithmetic. */\n${declaration}\n` },
    { path: importer, text: "/** A user. */\nimport { other, sum as add } from '#base/lib/sum.ts'\n" },
  ]).join('\n')

test('docstringViolations requires a header in every file except tests', () => {
  const text = 'export const ONE = 1\n'
  assert.match(docstringViolations([{ path: 'src/base/lib/one.ts', text }]).join(), /one\.ts has no header/)
  assert.deepEqual(docstringViolations([{ path: 'src/base/lib/one.test.ts', text }]), [])
})

test('docstringViolations requires a docstring only for what another module imports', () => {
  for (const code of [
    'export async function sum() {}',
    'export const sum = () => 0',
    'export class sum {}',
  ]) {
    assert.match(check(code), /sum: another folder imports it/)
    assert.equal(check(`/** Adds numbers. */\n${code}`), '')
    assert.equal(check(code, 'src/base/lib/fairness/user.ts'), '')
  }
})

test('docstringViolations requires a leading verb for a function, but not for a class', () => {
  assert.match(check('/** The sum. */\nexport function sum() {}'), /begin the docstring with a verb/)
  assert.equal(check('/** The sum. */\nexport class sum {}'), '')
})
