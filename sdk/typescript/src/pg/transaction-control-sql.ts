/** Finds transaction control statements, such as COMMIT, in SQL text. */

const control = /^(BEGIN|START TRANSACTION|COMMIT|END|ABORT|PREPARE TRANSACTION|ROLLBACK(?!( WORK| TRANSACTION)? TO( |$)))(?= |$)/;
const headWords = 3;

/** Returns the first statement that starts or ends a transaction, such as "COMMIT". Savepoints do neither. */
export function controlStatement(sql: string): string | undefined {
  let head: string[] = [];
  let previous = "";
  let inFunction = false; // inside a function's BEGIN ATOMIC body, whose closing END is not a commit
  for (const token of tokens(sql)) {
    inFunction ||= head[0] === "CREATE" && previous === "BEGIN" && token === "ATOMIC";
    previous = token;
    if (token !== ";") {
      if (head.length < headWords) head.push(token);
      continue;
    }
    const found = control.exec(head.join(" "))?.[0];
    if (found === "END" && inFunction) inFunction = false;
    else if (found !== undefined) return found;
    head = [];
  }
  return undefined;
}

/** Yields upper-case words and semicolons outside comments and quotes, and a final semicolon. */
function* tokens(sql: string): Generator<string> {
  const next = /(--|\/\*|e?'|"|\$(?:[a-z_\x80-\uffff][\w\x80-\uffff]*)?\$)|[\w\x80-\uffff][\w$\x80-\uffff]*|;/gi;
  for (let match = next.exec(sql); match !== null; match = next.exec(sql)) {
    if (match[1] === undefined) yield match[0].toUpperCase();
    else next.lastIndex = endOf(match[1], sql, next.lastIndex);
  }
  yield ";";
}

/** Returns the position after the comment or quote that `opener` starts. */
function endOf(opener: string, sql: string, from: number): number {
  const marks = opener === "--" ? /([\r\n])/g : opener === "/*" ? /(\*\/)|\/\*/g : /^e/i.test(opener) ? /\\.|''|(')/gs : undefined;
  if (marks === undefined) {
    const at = sql.indexOf(opener, from);
    return at < 0 ? sql.length : at + opener.length;
  }
  marks.lastIndex = from;
  let depth = 1;
  for (let match = marks.exec(sql); match !== null; match = marks.exec(sql)) {
    if (match[0] === "/*") depth++;
    else if (match[1] !== undefined && --depth === 0) return marks.lastIndex;
  }
  return sql.length;
}
