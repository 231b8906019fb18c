// The two panels under the chart: all logs at the cursor, and the events around the cursor.
//
// Text from the run enters the page only through `element`, as text and never as markup.

// Logs up to this length get a column for each index.
const SINGLE_COLUMNS_MAX = 14;
// Neighbouring terms get hues that are far apart. Red is left to mark what is wrong.
const HUES = [245, 212, 36, 135, 285, 180, 65, 320];
const EVENTS_AROUND_CURSOR = 100;

function element(tag, className, ...children) {
  const node = document.createElement(tag);
  node.className = className;
  node.append(...children);
  return node;
}

// The last state of a peer up to the event `cursor`.
function stateAt(lane, cursor) {
  return lane.states[countBefore(lane.states, state => state.event.number <= cursor.number) - 1];
}

// The columns of the table, as ranges of indexes. In long logs, the indexes between two places at
// which any log changes share a column.
function columnsOf(states, blamedIndex) {
  const last = Math.max(0, ...states.map(state => state.lastIndex));
  const ends = new Set([last]);
  for (const state of states) {
    ends.add(state.base).add(state.commit);
    for (const run of state.runs) ends.add(run.last);
  }
  if (blamedIndex) ends.add(blamedIndex - 1).add(blamedIndex);
  for (let index = 1; last <= SINGLE_COLUMNS_MAX && index < last; index++) ends.add(index);

  const sorted = [...ends].filter(end => end > 0 && end <= last).sort((a, b) => a - b);
  return sorted.map((end, number) => ({ first: (sorted[number - 1] ?? 0) + 1, last: end }));
}

function cellOf(state, column) {
  if (column.last <= state.base)
    return element('td', 'snapshot', column.last === state.base ? 'snapshot' : '');
  const run = state.runs[countBefore(state.runs, run => run.last < column.last)];
  if (!run) return element('td', '');

  const cell = element('td', column.last <= state.commit ? 'entry committed' : 'entry', run.term);
  cell.style.setProperty('--hue', HUES[run.term % HUES.length]);
  return cell;
}

function rowOf(run, lane, state, columns, blame) {
  const vote = state.vote === null ? '' : `, voted for S${state.vote}`;
  const about = `${state.role} T${state.term}${vote}`;
  const isBlamed = blame.lanes.includes(run.lanes.indexOf(lane));
  const cells = columns.map(column => {
    const cell = cellOf(state, column);
    cell.classList.toggle('blamed', isBlamed && column.last === blame.index);
    return cell;
  });
  const head = element('th', '', element('b', state.role, lane.name), about);
  return element('tr', isBlamed ? 'blamed' : '', head, ...cells);
}

function showLogs(run, cursor) {
  const panel = document.getElementById('logs');
  document.getElementById('logs-title').textContent = `Logs at ${seconds(cursor.at)}`;
  const peers = run.lanes.map(lane => [lane, stateAt(lane, cursor)]).filter(([, state]) => state);
  if (peers.length === 0)
    return panel.replaceChildren('No log is known at this point. The page takes logs from inspect().');

  const blame = cursor.blame ?? { lanes: [], index: null };
  const columns = columnsOf(
    peers.map(([, state]) => state),
    blame.index,
  );
  const heads = columns.map(({ first, last }) =>
    element(
      'th',
      last === blame.index ? 'blamed' : '',
      first === last ? first : `${first}–${last}`,
    ),
  );
  const corner = element('th', '', columns.length > 0 ? 'index' : 'all logs are empty');
  const rows = peers.map(([lane, state]) => rowOf(run, lane, state, columns, blame));
  panel.replaceChildren(
    element(
      'table',
      '',
      element('thead', '', element('tr', '', corner, ...heads)),
      element('tbody', '', ...rows),
    ),
  );

  const focus = heads.find(head => head.className === 'blamed') ?? heads.at(-1);
  if (focus) panel.scrollLeft = focus.offsetLeft - panel.clientWidth + 120;
}

function showEvents(view, moveTo) {
  const panel = document.getElementById('events');
  const at = countBefore(view.shown, event => event.number < view.cursor.number);
  const events = view.shown.slice(
    Math.max(0, at - EVENTS_AROUND_CURSOR),
    at + EVENTS_AROUND_CURSOR,
  );

  panel.replaceChildren(
    ...events.map(event => {
      const row = element(
        'li',
        event.kind,
        element('time', '', seconds(event.at)),
        element('span', '', event.text),
      );
      row.classList.toggle('current', event === view.cursor);
      row.classList.toggle('later', event.number > view.cursor.number);
      row.classList.toggle('wrong', Boolean(event.isWrong));
      row.onclick = () => moveTo(event);
      return row;
    }),
  );
  const current = panel.querySelector('.current');
  if (current) panel.scrollTop = current.offsetTop - panel.clientHeight * 0.6;
}
