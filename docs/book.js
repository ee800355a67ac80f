// Prepares the tables that are too wide for the page, so that book.css can show their rows as blocks.
for (const table of document.querySelectorAll(".table-wrapper table")) {
    if (table.offsetWidth <= table.parentElement.clientWidth) continue;
    table.classList.add("wide");
    const columns = [...table.tHead.rows[0].cells].map((cell) => cell.textContent);
    for (const cell of table.querySelectorAll("td")) {
        const column = columns[cell.cellIndex];
        if (column) cell.dataset.column = column;
    }
}
