/**
 * Parses JSON that a person has edited. Unlike `JSON.parse`, it refuses a repeated key, gives the line of each
 * mistake, and never quotes a value, which may be a secret.
 */
import { utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { findLookalike } from '#base/lib/saved-text.ts'
import { JsonDocument } from '#ethereum/chain/codec/json-document.ts'

const OPEN_OBJECT = 0x7b
const NEWLINE = 0x0a
/** Objects below this depth are not searched for repeated keys. The file of API keys has two levels. */
const DEPTH_MAX = 8
const STRINGS = /"(?:[^"\\\n]|\\.)*"/g

/** Returns the value of a JSON text, or its problem as the end of a sentence that begins with the file's name. */
export function parseStrictJson(text: string): { readonly value: unknown } | { readonly problem: string } {
  const bytes = utf8(text)
  try {
    const repeated = findRepeatedKey(bytes)
    return repeated === undefined ? { value: JSON.parse(text) } : { problem: repeated }
  } catch (error) {
    if (!(error instanceof SyntaxError || error instanceof Fault)) throw error
    return { problem: `is not JSON: ${explainSyntax(text, error)}` }
  }
}

/** Describes the first key that an object has twice. @throws Fault chain/malformed for invalid JSON */
function findRepeatedKey(bytes: Uint8Array): string | undefined {
  const document = new JsonDocument(bytes)
  const lineAt = (offset: number): number =>
    bytes.subarray(0, offset).filter((byte) => byte === NEWLINE).length + 1

  const search = (at: number, depth: number): string | undefined => {
    if (bytes[at] !== OPEN_OBJECT || depth === DEPTH_MAX) {
      document.value([at], 'a value') // throws with the line if the value is invalid
      return undefined
    }

    const seen = new Set<string>()
    for (const [key, valueAt] of document.members([at], 'an object')) {
      if (seen.has(key))
        return `has ${JSON.stringify(key)} a second time in line ${lineAt(valueAt)}: merge the two, or remove one`
      seen.add(key)

      const inner = search(valueAt, depth + 1)
      if (inner !== undefined) return inner
    }
    return undefined
  }
  return search(document.root[0] as number, 0)
}

/** Names the usual causes of invalid JSON, for which a parser blames a later line or no character. */
function explainSyntax(text: string, error: SyntaxError | Fault): string {
  const syntax = text.replaceAll(STRINGS, '""')
  const lines = syntax.split('\n')
  for (const [i, line] of lines.entries()) {
    const found = /\/[/*]|#/.test(line) ? 'a comment' : findLookalike(line)
    if (found !== undefined) return `line ${i + 1} has ${found}`
  }

  const comma = syntax.search(/,\s*[\]}]/)
  if (comma >= 0) return `remove the last comma in line ${syntax.slice(0, comma).split('\n').length}`

  // Take only the line from the message of `JSON.parse`, because the rest quotes the text.
  if (error instanceof Fault) return error.message
  return `check line ${/\(line (\d+) column \d+\)$/.exec(error.message)?.[1] ?? lines.length}`
}
