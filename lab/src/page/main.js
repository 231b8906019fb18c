// Opens the page at the failure, or at its earlier cause. Lets buttons, keys and the mouse move the
// cursor and the view.

const ZOOM_MAX = 4;
const ZOOM_STEP = 1.5;
// The room to the right of the failure, for its label.
const ROOM_AFTER_FAILURE = 100;

const byId = id => document.getElementById(id);
const run = readRun(byId('record').textContent);
const view = { shown: layOut(run, false), showsHeartbeats: false, cursor: null, left: 0, zoom: 1 };
const chart = new Chart(byId('chart'), run, view);

// The width of the view, in the units of the events' `x`.
function viewWidth() {
  return (chart.width - GUTTER) / view.zoom;
}

function draw() {
  view.left = Math.max(-viewWidth() * 0.9, Math.min(view.left, run.events.at(-1).x - 10));
  chart.draw();
  drawOverview(byId('overview'), run, view, chart.width);
}

function moveTo(event) {
  view.cursor = event;
  const x = chart.xOf(event);
  if (x < GUTTER || x > chart.width - 20) view.left = event.x - viewWidth() / 2;
  draw();
  showLogs(run, event);
  showEvents(view, moveTo);
}

// Moves the cursor to the next shown event in `direction` for which `isWanted` holds.
function step(direction, isWanted = () => true) {
  const before = countBefore(view.shown, event => event.number < view.cursor.number);
  for (let at = before + direction; view.shown[at]; at += direction) {
    if (isWanted(view.shown[at])) return moveTo(view.shown[at]);
  }
}

function isChange(event) {
  return ['state', 'test', 'failure'].includes(event.kind);
}

function wholeRunZoom() {
  return Math.min(1, (chart.width - GUTTER - 100) / Math.max(1, run.events.at(-1).x));
}

// Zooms, and keeps what is at `x` of the chart in its place.
function zoomBy(factor, x = Math.max(GUTTER, Math.min(chart.width, chart.xOf(view.cursor)))) {
  const fixed = view.left + (x - GUTTER) / view.zoom;
  const zoom = Math.max(wholeRunZoom(), Math.min(ZOOM_MAX, view.zoom * factor));
  // Labels need a zoom of 1, so a step across that zoom stops there.
  view.zoom = (zoom - 1) * (view.zoom - 1) < 0 ? 1 : zoom;
  view.left = fixed - (x - GUTTER) / view.zoom;
  draw();
}

function showWholeRun() {
  view.zoom = wholeRunZoom();
  view.left = 0;
  draw();
}

function showFailure() {
  view.zoom = 1;
  view.left = Math.max(0, run.failure.x + ROOM_AFTER_FAILURE - viewWidth());
  moveTo(run.failure);
}

function showFirstElection() {
  const isElected = event =>
    run.lanes[event.lane]?.roles.some(span => span.event === event && span.role === 'leader');
  const isMessage = event => event.kind === 'message';
  moveTo(view.shown.find(isElected) ?? view.shown.find(isMessage) ?? view.shown.at(-1));
}

function showHeartbeats(isOn) {
  const offset = view.cursor.x - view.left;
  view.showsHeartbeats = isOn;
  view.shown = layOut(run, isOn);
  view.left = view.cursor.x - offset;
  const upToCursor = countBefore(view.shown, event => event.number <= view.cursor.number);
  moveTo(view.shown[Math.max(0, upToCursor - 1)]);
}

// The shown event nearest to a point of the chart. An event in the point's lane counts as nearer.
function eventAt(x, y) {
  const at = countBefore(view.shown, event => chart.xOf(event) < x);
  const distance = event =>
    Math.abs(chart.xOf(event) - x) + (event.lane === chart.laneAt(y) ? 0 : 12);
  const near = view.shown.slice(Math.max(0, at - 20), at + 20);
  return near.reduce((best, event) => (distance(event) < distance(best) ? event : best));
}

function showVerdict() {
  document.title = run.title;
  byId('title').textContent = run.title;
  byId('verdict').textContent = run.verdict;
  byId('verdict').className = run.failure ? 'failed' : '';
  byId('to-failure').hidden = !run.failure;

  const heartbeats = run.messages.filter(message => message.isHeartbeat && !message.isReply);
  byId('heartbeats-label').textContent = `heartbeats (${heartbeats.length})`;
}

function listenToControls() {
  const buttons = {
    back: () => step(-1),
    forward: () => step(1),
    'back-change': () => step(-1, isChange),
    'forward-change': () => step(1, isChange),
    'zoom-out': () => zoomBy(1 / ZOOM_STEP),
    'zoom-in': () => zoomBy(ZOOM_STEP),
    whole: showWholeRun,
    'to-failure': showFailure,
  };
  for (const [id, action] of Object.entries(buttons)) byId(id).onclick = action;
  byId('heartbeats').onchange = change => showHeartbeats(change.target.checked);

  onkeydown = press => {
    const suffix = press.shiftKey ? '-change' : '';
    const keys = {
      ArrowLeft: 'back' + suffix,
      ArrowRight: 'forward' + suffix,
      '-': 'zoom-out',
      '+': 'zoom-in',
    };
    if (!keys[press.key] || press.ctrlKey || press.metaKey || press.altKey) return;
    press.preventDefault();
    buttons[keys[press.key]]();
  };
  onresize = () => {
    chart.resize();
    draw();
  };
}

function listenToMouse() {
  const canvas = byId('chart');
  let drag = null;
  canvas.onpointerdown = press => {
    drag = { x: press.clientX, left: view.left, hasMoved: false };
    canvas.setPointerCapture(press.pointerId);
  };
  canvas.onpointermove = move => {
    if (!drag)
      return void (canvas.title = shortened(eventAt(move.offsetX, move.offsetY).text, 400));
    drag.hasMoved ||= Math.abs(move.clientX - drag.x) > 4;
    view.left = drag.left - (move.clientX - drag.x) / view.zoom;
    draw();
  };
  canvas.onpointerup = release => {
    if (drag && !drag.hasMoved) moveTo(eventAt(release.offsetX, release.offsetY));
    drag = null;
  };
  canvas.onpointercancel = () => (drag = null);
  canvas.onwheel = turn => {
    turn.preventDefault();
    if (turn.ctrlKey) return zoomBy(turn.deltaY < 0 ? 1.2 : 1 / 1.2, turn.offsetX);
    view.left += (turn.deltaX + turn.deltaY) / view.zoom;
    draw();
  };

  byId('overview').onclick = click => {
    const x = (run.events.at(-1).x * (click.offsetX - GUTTER)) / (chart.width - GUTTER);
    const event = view.shown[countBefore(view.shown, event => event.x < x)] ?? view.shown.at(-1);
    view.left = event.x - viewWidth() / 2;
    moveTo(event);
  };
}

showVerdict();
listenToControls();
listenToMouse();
chart.resize();
if (run.failure) showFailure();
else showFirstElection();
