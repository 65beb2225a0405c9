/**
 * Pre-parse scan of a JSON body: checks its limits and finds the elements of a batch. The limits must be
 * checked before parsing, because 8 MB of `{},` would become 171 MB of objects. The scan does not validate
 * the JSON; JSON.parse does that afterwards.
 */
export interface OutlineLimits {
  readonly elementsMax: number
  readonly depthMax: number
  /** The number of arrays and objects. Any other value takes memory only in proportion to its text. */
  readonly containersMax: number
}

export type Outline =
  | { readonly kind: 'single' }
  /** The start and end of each element. */
  | { readonly kind: 'batch'; readonly ranges: readonly (readonly [from: number, to: number])[] }
  /** The ranges of the elements up to the limit. */
  | { readonly kind: 'tooManyElements'; readonly ranges: readonly (readonly [from: number, to: number])[] }
  | { readonly kind: 'malformed' | 'tooDeep' | 'tooManyContainers' }

// The classes of the characters that give JSON its structure.
const OTHER = 0
const QUOTE = 1
const OPENING = 2
const CLOSING = 3
const COMMA = 4

const CLASS = new Uint8Array(128)
CLASS['"'.charCodeAt(0)] = QUOTE
for (const open of '[{') CLASS[open.charCodeAt(0)] = OPENING
for (const close of ']}') CLASS[close.charCodeAt(0)] = CLOSING
CLASS[','.charCodeAt(0)] = COMMA

/** Scans a body, and returns whether it is a single call or a batch, or else why it must be rejected. */
export function outline(text: string, limits: OutlineLimits): Outline {
  let i = skipSpace(text, 0)
  const isBatch = text[i] === '['
  const ranges: [number, number][] = []
  let depth = 0
  let containers = 0
  let elementStart = i + 1
  const hasEscapes = text.includes('\\')

  for (; i < text.length; i++) {
    const kind = CLASS[text.charCodeAt(i)] ?? OTHER
    if (kind === OTHER) continue

    // Skip a string, because the brackets and commas in it are only text.
    if (kind === QUOTE) {
      const end = hasEscapes ? endOfString(text, i) : text.indexOf('"', i + 1)
      i = end < 0 ? text.length : end
      continue
    }

    if (kind === OPENING) {
      if (++containers > limits.containersMax) return { kind: 'tooManyContainers' }
      if (++depth > limits.depthMax) return { kind: 'tooDeep' }
      continue
    }

    if (kind === COMMA) {
      if (!isBatch || depth > 1) continue

      // This comma ends an element of the batch.
      if (ranges.length === limits.elementsMax) return { kind: 'tooManyElements', ranges }
      ranges.push([elementStart, i])
      elementStart = i + 1
      continue
    }

    // The character is a closing bracket. The outermost one ends the body.
    depth--
    if (depth > 0) continue
    if (depth < 0) return { kind: 'malformed' }

    if (isBatch) {
      // Check the kind of bracket here, because JSON.parse validates only the elements.
      if (text[i] !== ']') return { kind: 'malformed' }
      if (ranges.length === limits.elementsMax) return { kind: 'tooManyElements', ranges }
      ranges.push([elementStart, i])
    }

    const hasTrailingText = skipSpace(text, i + 1) < text.length
    if (hasTrailingText) return { kind: 'malformed' }
    return isBatch ? { kind: 'batch', ranges } : { kind: 'single' }
  }

  return { kind: 'malformed' }
}

/** Returns the index of the quote that ends a string, skipping escaped characters, or else the text's length. */
function endOfString(text: string, quote: number): number {
  for (let i = quote + 1; i < text.length; i++) {
    const code = text.charCodeAt(i)
    if (code === 34) return i
    if (code === 92) i++
  }
  return text.length
}

/** Trims JSON whitespace. `String.prototype.trim` would also remove characters that JSON does not allow. */
export function trimJson(text: string): string {
  const from = skipSpace(text, 0)
  let to = text.length
  while (to > from && isSpace(text.charCodeAt(to - 1))) to--
  return text.slice(from, to)
}

function isSpace(code: number): boolean {
  return code === 32 || code === 9 || code === 10 || code === 13
}

function skipSpace(text: string, from: number): number {
  let i = from
  while (i < text.length && isSpace(text.charCodeAt(i))) i++
  return i
}
