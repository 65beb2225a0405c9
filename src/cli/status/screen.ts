/**
 * Full-screen terminal output for `drover status --watch`: redraws the view in place, and restores the
 * terminal on exit.
 */
import type { Readable } from 'node:stream'
import type { Level } from '#cluster/status/contract.ts'

/** A symbol for each health level. As on the dashboard, the shape conveys the level even without colour. */
export const LEVEL_SYMBOLS = { ok: '●', warning: '▲', critical: '■', unknown: '?' } as const satisfies Record<
  Level,
  string
>

const ENTER = '\u001b[?1049h\u001b[?25l' // switch to the alternate screen and hide the cursor
const LEAVE = '\u001b[?25h\u001b[?1049l'
const TOP = '\u001b[H'
const END_OF_LINE = '\u001b[K'
const END_OF_SCREEN = '\u001b[J'
const COLOURS: readonly (readonly [symbol: string, colour: string])[] = [
  [LEVEL_SYMBOLS.ok, '\u001b[32m'],
  [LEVEL_SYMBOLS.warning, '\u001b[33m'],
  [LEVEL_SYMBOLS.critical, '\u001b[31m'],
]
const PLAIN = '\u001b[0m'

export interface Screen {
  draw(lines: readonly string[]): void
  close(): void
}

type Terminal = Pick<NodeJS.WriteStream, 'columns' | 'rows' | 'write'>

/**
 * Switches the terminal to its alternate screen until `close` is called. `draw` clips its lines to the
 * terminal size.
 */
export function openScreen(terminal: Terminal, { color }: { readonly color: boolean }): Screen {
  terminal.write(ENTER)

  return {
    draw(lines) {
      // Clip the output, because a wrapped line or a scrolling last line would shift the view.
      const fitting = lines
        .slice(0, terminal.rows - 1)
        .map((line) => line.slice(0, terminal.columns))
        .map((line) => (color ? coloured(line) : line))
      terminal.write(`${TOP}${fitting.map((line) => `${line}${END_OF_LINE}\r\n`).join('')}${END_OF_SCREEN}`)
    },
    close() {
      terminal.write(LEAVE)
    },
  }
}

/** In raw mode, Ctrl-C arrives as a character instead of a signal. */
const QUIT_KEYS = ['q', '\u0003']

/** Calls `quit` when the user presses q or Ctrl-C. Returns a function that restores the terminal's line mode. */
export function onQuitKey(
  keyboard: Readable & { setRawMode(raw: boolean): unknown },
  quit: () => void,
): () => void {
  const onData = (keys: Buffer): void => {
    if (QUIT_KEYS.some((key) => keys.includes(key))) quit()
  }

  keyboard.setRawMode(true)
  keyboard.on('data', onData)
  return () => {
    keyboard.off('data', onData).pause()
    keyboard.setRawMode(false)
  }
}

/** Colours the level symbol at the start of a line, if there is one. */
function coloured(line: string): string {
  const colour = COLOURS.find(([symbol]) => line.startsWith(symbol))?.[1]
  return colour === undefined ? line : `${colour}${line.slice(0, 1)}${PLAIN}${line.slice(1)}`
}
