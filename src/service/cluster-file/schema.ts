/** Generates the JSON schema of the cluster file, with which editors complete and check it. */
import type { OptionSpec } from '#base/lib/options.ts'
import { type Keys, MACHINE_KEYS, ROLE_SECTIONS, SECTIONS, TOP_KEYS } from './layout.ts'

export const SCHEMA_FILE = 'drover.schema.json'

/** The schema of a value that contains `${VARIABLE}`, which every key accepts. */
const VARIABLE = { $ref: '#/definitions/variable' }
const NUMBER = String.raw`\d+(\.\d+)?`
const DURATION = `${NUMBER} ?(ms|s|m|h|d)`
const SIZE = `${NUMBER} ?([KMGT]i?)?B`
const AGE = String.raw`\d+|${DURATION}`
const SCALAR = { type: ['string', 'number'] }

/** Returns the text of the schema. It describes keys and types; only Drover checks how they fit together. */
export function renderSchema(): string {
  const references = (sections: object) =>
    Object.fromEntries(Object.keys(sections).map((name) => [name, { $ref: `#/definitions/${name}` }]))
  const machines = {
    description: 'The machines of the cluster, by name',
    type: 'object',
    additionalProperties: mapping(MACHINE_KEYS, references(ROLE_SECTIONS)),
  }
  const schema = {
    $schema: 'http://json-schema.org/draft-07/schema#',
    title: 'Drover cluster file',
    ...mapping(TOP_KEYS, { machines, ...references(SECTIONS) }),
    definitions: {
      variable: { type: 'string', pattern: String.raw`\$\{` },
      ...Object.fromEntries(Object.entries(SECTIONS).map(([name, keys]) => [name, mapping(keys)])),
    },
  }

  // Put the schema of each key on one line, which keeps the file short and its diffs readable.
  const keySchema = /\{\n +"description": .*,\n +"anyOf": \[\n(?: .*\n)+?( +)\]\n +\}/g
  const json = JSON.stringify(schema, null, 2)
  return `${json.replaceAll(keySchema, (key) => key.replaceAll(/\n */g, ' '))}\n`
}

/** Returns the schema of a mapping with these keys and nested sections. One without required keys may be empty. */
function mapping(keys: Keys, sections: object = {}): object {
  const entries = Object.entries(keys)
  const properties = entries.map(([key, spec]) => [
    key,
    { description: spec.help, anyOf: [...formsOf(spec), ...aliasesOf(spec), VARIABLE] },
  ])
  const required = entries.filter(([, spec]) => spec.required).map(([key]) => key)

  return {
    type: required.length > 0 ? 'object' : ['object', 'null'],
    properties: { ...Object.fromEntries(properties), ...sections },
    ...(required.length > 0 && { required }),
    additionalProperties: false,
  }
}

/** Returns the schemas of the further values that a node's flag has. */
function aliasesOf({ type, aliases }: OptionSpec): object[] {
  if (aliases === undefined) return []
  if (type === 'duration') return [{ const: 0 }, { type: 'string', pattern: `^(0|(${DURATION})+)$` }]
  return aliases.max === undefined ? [{ const: 0 }] : [{ const: 'max' }, { type: 'integer', minimum: 0 }]
}

/** Returns the schemas of the forms in which an option's value may be written. */
function formsOf({ type, min, max, choices, form }: OptionSpec): object[] {
  const text = (pattern: string) => ({ type: 'string', pattern: `^(${pattern})$` })
  const integer = { type: 'integer', minimum: min ?? 0, maximum: max }

  switch (type) {
    case 'text':
      return [form ? { type: 'string', pattern: form.pattern.source } : SCALAR]
    case 'integer':
      return [integer]
    case 'duration':
      return [text(DURATION)]
    case 'bytes':
      return [integer, text(SIZE)]
    case 'horizon':
      // A horizon limits history: by a number of blocks, a duration or a size, or by a size and one of the others.
      return [integer, text(`all|${DURATION}|${SIZE}|(${AGE}), ?${SIZE}|${SIZE}, ?(${AGE})`)]
    case 'choice':
      return [{ enum: choices }]
    case 'list':
      return [
        { type: 'array', items: choices ? { enum: choices } : SCALAR },
        choices ? { enum: choices } : SCALAR,
      ]
    case 'switch':
      return [{ type: 'boolean' }]
  }
}
