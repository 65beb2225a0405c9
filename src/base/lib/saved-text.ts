/** Text as editors save it. Drover reads UTF-8 with or without a byte order mark (BOM), and names any other cause. */

const UTF8_BOM = [0xef, 0xbb, 0xbf]
const UTF16_BOMS = [
  [0xff, 0xfe],
  [0xfe, 0xff],
]

/** The characters that a word processor or a web page puts in place of ASCII, and that are hard to see. */
const LOOKALIKES: readonly (readonly [pattern: RegExp, name: string])[] = [
  [/[\u00a0\u2007\u202f]/, 'a no-break space'],
  [/[\u2000-\u200a\u3000]/, 'a typographic space'],
  [/\p{Cf}/u, 'an invisible character'],
  [/(?<!\p{L})[\u2018-\u201f]/u, 'a typographic quote'],
  [/\ufffd/, 'a character that was not saved as UTF-8'],
]

/** Returns a view of a file without its BOM, for a reader that works on bytes. `TextDecoder` drops it by itself. */
export function withoutBom<T extends Uint8Array>(file: T): T {
  return startsWith(file, UTF8_BOM) ? (file.subarray(UTF8_BOM.length) as T) : file
}

/** Says what to do about a file in UTF-16, which Windows PowerShell writes. Returns undefined for any other. */
export function encodingProblem(file: Uint8Array): string | undefined {
  return UTF16_BOMS.some((bom) => startsWith(file, bom)) ? 'it is UTF-16: save it as UTF-8' : undefined
}

/** Names a character of the text that only looks like ASCII, as in `a no-break space (U+00A0)`, if there is one. */
export function findLookalike(text: string): string | undefined {
  for (const [pattern, name] of LOOKALIKES) {
    const code = pattern.exec(text)?.[0].codePointAt(0)
    if (code !== undefined) return `${name} (U+${code.toString(16).toUpperCase().padStart(4, '0')})`
  }
  return undefined
}

function startsWith(file: Uint8Array, prefix: readonly number[]): boolean {
  return prefix.every((byte, i) => file[i] === byte)
}
