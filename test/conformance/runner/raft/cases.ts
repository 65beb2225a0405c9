/** Reads a data-driven file: a command line, lines of input, `----`, and the expected lines up to an empty one. */

export interface Case {
  readonly line: number
  readonly verb: string
  /** In order. `a` has no values, `a=1` has one, `a=(1, 2)` has two. */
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
    // Output with empty lines stands between doubled rules.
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
