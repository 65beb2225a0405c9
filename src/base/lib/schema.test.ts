import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as v from 'valibot'
import { boundedArray, boundedString, findProblem, integer, parse } from './schema.ts'

const row = v.strictObject({ key: boundedString(1, 3), count: v.optional(integer(1, 9)) })
const schema = v.strictObject({ rows: boundedArray(row, 2) })

test('findProblem names the path and the expected value, and never quotes the received one', () => {
  const cases: [value: unknown, problem: string | undefined][] = [
    [{ rows: [{ key: 'abc', count: 9 }, { key: 'a' }] }, undefined],
    ['secret', ' must be an object'],
    [{ rows: [{}] }, '.rows[0].key is missing'],
    [{ rows: [{ key: 'a', ['x'.repeat(99)]: 1 }] }, `.rows[0] has the unknown field "${'x'.repeat(40)}"`],
    [{ rows: [0, 0, 0] }, '.rows must be an array of at most 2 items'],
  ]
  for (const key of ['', 'secret', '\ud800', 1])
    cases.push([{ rows: [{ key }] }, '.rows[0].key must be a Unicode string of 1 to 3 characters'])
  for (const count of [0, 10, 1.5, '1', null])
    cases.push([{ rows: [{ key: 'a', count }] }, '.rows[0].count must be an integer from 1 to 9'])
  for (const [value, problem] of cases) assert.equal(findProblem(schema, value), problem)
})

test("parse returns the schema's output, or throws the caller's error", () => {
  const toError = (problem: string): Error => new RangeError(`input${problem}`)
  const lenient = v.object({ count: integer() })
  assert.deepEqual(parse(lenient, { count: 1, newer: true }, toError), { count: 1 })
  assert.throws(() => parse(lenient, { count: 2 ** 53 }, toError), /RangeError: input\.count must be/)
})
