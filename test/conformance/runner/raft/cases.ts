/**
 * Parses a data-driven test file. Each case is a command line, input lines, `----`, and the expected output
 * up to an empty line.
 */

export interface Case {
  readonly line: number
  readonly verb: string
  /** The command's arguments in order. `a` has no values, `a=1` has one, and `a=(1, 2)` has two. */
  readonly words: readonly { readonly name: string; readonly values: readonly string[] }[]
  readonly input: string
  readonly expected: readonly string[]
}

const RULE = '----'

export function readCases(text: string): Case[] {
  const lines = text.split(/\r?\n/)
  const cases: Case[] = []
  let at = 0
  const until = (isEnd: () => boolean): string[] => {
    const from = at
    while (at < lines.length && !isEnd()) at++
    return lines.slice(from, at++)
  }
  while (at < lines.length) {
    const command = (lines[at++] ?? '').trim()
    if (command === '' || command.startsWith('#')) continue
    const line = at
    const input = until(() => lines[at] === RULE).join(' ')
    // Output that contains empty lines is enclosed in doubled separators.
    const isDoubled = lines[at] === RULE
    const expected = isDoubled
      ? until(() => lines[at] === RULE && lines[at + 1] === RULE).slice(1)
      : until(() => lines[at]?.trim() === '')
    if (isDoubled) at++
    const [verb, ...words] = [...command.matchAll(/([^\s=]+)(?:=(?:\(([^)]*)\)|(\S*)))?/g)].map(
      ([, name = '', list, one]) => ({ name, values: (list ?? one)?.match(/[^\s,]+/g) ?? [] }),
    )
    cases.push({ line, verb: verb?.name ?? '', words, input: input.trim(), expected })
  }
  return cases
}

export function valuesOf({ words }: Case, name: string): string[] {
  return words.flatMap((word) => (word.name === name ? word.values : []))
}

export function operandsOf({ words }: Case): string[] {
  return words.flatMap(({ name, values }) => (values.length === 0 ? [name] : []))
}
