const side = 20;
console.log(`${side * side} tiles`);
